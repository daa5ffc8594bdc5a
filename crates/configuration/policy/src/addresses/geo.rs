//! `[geo]`: the countries of addresses and the owners of networks, from files in MaxMind's format.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use evenkeel_types::untranslated;
use maxminddb::PathElement::Key;
use maxminddb::{LookupResult, MaxMindDbError, PathElement, WithinOptions};

use super::list::report;
use super::live::Live;
use evenkeel_schema::prelude::*;

/// ISO 3166-1, and Kosovo.
const COUNTRIES: &str = "AD AE AF AG AI AL AM AO AQ AR AS AT AU AW AX AZ BA BB BD BE BF BG BH BI BJ BL BM BN BO BQ \
    BR BS BT BV BW BY BZ CA CC CD CF CG CH CI CK CL CM CN CO CR CU CV CW CX CY CZ DE DJ DK DM \
    DO DZ EC EE EG EH ER ES ET FI FJ FK FM FO FR GA GB GD GE GF GG GH GI GL GM GN GP GQ GR GS \
    GT GU GW GY HK HM HN HR HT HU ID IE IL IM IN IO IQ IR IS IT JE JM JO JP KE KG KH KI KM KN \
    KP KR KW KY KZ LA LB LC LI LK LR LS LT LU LV LY MA MC MD ME MF MG MH MK ML MM MN MO MP MQ \
    MR MS MT MU MV MW MX MY MZ NA NC NE NF NG NI NL NO NP NR NU NZ OM PA PE PF PG PH PK PL PM \
    PN PR PS PT PW PY QA RE RO RS RU RW SA SB SC SD SE SG SH SI SJ SK SL SM SN SO SR SS ST SV \
    SX SY SZ TC TD TF TG TH TJ TK TL TM TN TO TR TT TV TW TZ UA UG UM US UY UZ VA VC VE VG VI \
    VN VU WF WS XK YE YT ZA ZM ZW";

/// Where MaxMind and DB-IP have it, where ip-location-db and IPinfo do, and where IPinfo did.
const COUNTRY_PATHS: [&[PathElement<'_>]; 3] =
    [&[Key("country"), Key("iso_code")], &[Key("country_code")], &[Key("country")]];
const ASN_PATHS: [&[PathElement<'_>]; 2] =
    [&[Key("autonomous_system_number")], &[Key("traits"), Key("autonomous_system_number")]];
/// How many records are read to find out what a file has.
const SAMPLED_RECORDS: usize = 1_000;
/// No intact file has so many zeros in a row.
const GAP_BYTES: usize = 512;

section! {
    /// The databases for [`country:` and `asn:`](../guides/address-lists.md#countries-and-network-owners)
    /// in `allow` and `deny`, for `{country}` and `{asn}`, and for the access log.
    GEO: GeoKeys = "geo", alone files;
    pub struct Geo, read(reader, running: Option<&Self>);

    /// Files in MaxMind's format (`.mmdb`). The first one that knows an address decides. They are held
    /// in memory, and read again when they change.
    pub files: Vec<GeoFile> = one_or_list(&ValueKind::Text { what: "a file name", max: MAX_PATH_BYTES }, 8).required().privileged(),
        read reader.required(GEO.files).iter().flat_map(|_| reader.entries(GEO.files)).map(|item| GeoFile::read(&item, running)).collect::<Option<_>>()?,
        print |geo, out| out.texts(GEO.files, geo.files.iter().map(|file| &file.name));

    let () = hint_at_ipv6(reader, &files);
}

fn hint_at_ipv6(reader: &Reader<'_, GeoKeys>, files: &[GeoFile]) {
    let has_ipv6 = |file: &GeoFile| {
        file.content.with(|own| own.reader.metadata().ip_version == 6) == Some(true)
    };
    let is_covered = |file: &GeoFile| {
        let mut others = files.iter().filter(|other| has_ipv6(other));
        others.any(|other| if file.has_countries { other.has_countries } else { other.has_owners })
    };

    for file in files.iter().filter(|file| file.content.is_known() && !is_covered(file)) {
        reader.cx.hint(
            &reader.key_position(GEO.files),
            format!("{:?} has only IPv4 addresses, so no rule applies to IPv6 clients", file.name),
            "use the database for both IPv4 and IPv6",
        );
    }
}

/// One of `geo.files`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GeoFile {
    /// As written.
    pub name: String,
    /// The path by which the process opens it.
    pub path: PathBuf,
    /// Its records.
    pub content: Live<GeoDatabase>,
    /// It has had countries since it was loaded with the configuration. A file that could not be
    /// used at the start may have both.
    has_countries: bool,
    has_owners: bool,
}

/// The content of a file.
pub struct GeoDatabase {
    reader: maxminddb::Reader<Vec<u8>>,
    has_countries: bool,
    has_owners: bool,
}

/// Why a database cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum GeoError {
    /// Its format is wrong.
    #[error("it is not a complete file in MaxMind's format; an archive must be unpacked first")]
    Format(#[from] MaxMindDbError),
    /// As after an interrupted download into a file that had its full length.
    #[error("it is damaged: a part of it has only zeros")]
    Gap,
    /// No rule could ever match.
    #[error("it has no {0}")]
    Lacks(&'static str),
}

/// The code of a country, in upper case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Country([u8; 2]);

impl Geo {
    /// The country of an address, if it has one.
    ///
    /// # Errors
    /// If a file is damaged.
    pub fn country(&self, ip: IpAddr) -> Result<Option<Country>, GeoError> {
        self.find(ip, |file| file.has_countries, country_of)
    }

    /// The number of the autonomous system that has an address, if one does.
    ///
    /// # Errors
    /// If a file is damaged.
    pub fn asn(&self, ip: IpAddr) -> Result<Option<u32>, GeoError> {
        self.find(ip, |file| file.has_owners, asn_of)
    }

    /// Takes the contents of the same files in the previous configuration.
    pub fn continue_from(&self, before: &Self) {
        for file in &self.files {
            if let Some(previous) = before.files.iter().find(|own| own.path == file.path) {
                file.content.continue_from(&previous.content);
            }
        }
    }

    pub(super) fn has_countries(&self) -> bool {
        self.files.iter().any(|file| file.has_countries)
    }

    pub(super) fn has_owners(&self) -> bool {
        self.files.iter().any(|file| file.has_owners)
    }

    fn find<T>(
        &self,
        ip: IpAddr,
        is_useful: fn(&GeoFile) -> bool,
        read: fn(&LookupResult<'_, Vec<u8>>) -> Option<T>,
    ) -> Result<Option<T>, GeoError> {
        // The files have neither mapped nor translated addresses.
        let ip = untranslated(ip);

        for file in self.files.iter().filter(|file| is_useful(file)) {
            let found = file.content.with(|GeoDatabase { reader, .. }| {
                if ip.is_ipv6() && reader.metadata().ip_version == 4 {
                    return Ok(None);
                }
                reader.lookup(ip).map(|record| read(&record))
            });
            if let Some(value) = found.ok_or(GeoError::Lacks("content"))?? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }
}

impl GeoFile {
    /// Checks a new version of the file.
    ///
    /// # Errors
    /// If it is damaged, or lacks what rules may rely on.
    pub fn parse(&self, bytes: Vec<u8>) -> Result<GeoDatabase, GeoError> {
        let database = GeoDatabase::parse(bytes)?;
        let had = |kind: fn(&GeoDatabase) -> bool| self.content.with(kind) == Some(true);
        if self.has_countries && had(|old| old.has_countries) && !database.has_countries {
            return Err(GeoError::Lacks("countries any more"));
        }
        if self.has_owners && had(|old| old.has_owners) && !database.has_owners {
            return Err(GeoError::Lacks("owners of networks any more"));
        }
        Ok(database)
    }

    fn read(item: &Item<'_>, running: Option<&Geo>) -> Option<Self> {
        let name = item.text()?.to_owned();
        let (path, bytes) = item.cx.source().data_file(&name);

        match bytes.and_then(|bytes| GeoDatabase::parse(bytes).map_err(|bad| bad.to_string())) {
            Ok(database) => {
                let GeoDatabase { has_countries, has_owners, .. } = database;
                Some(Self {
                    name,
                    path,
                    content: Live::new(Some(database.into())),
                    has_countries,
                    has_owners,
                })
            }
            Err(cause) => {
                let known = running.and_then(|geo| geo.files.iter().find(|own| own.name == name));
                let message = format!("cannot read the database {name:?}: {cause}");
                if item.cx.source().is_starting() {
                    let effect = "its rules reject every client until it is fixed";
                    item.cx.hint(&item.position, message, effect);
                    let content = Live::new(None);
                    return Some(Self {
                        name,
                        path,
                        content,
                        has_countries: true,
                        has_owners: true,
                    });
                }
                report(item.cx, &item.position, message, known.is_some());
                known.cloned()
            }
        }
    }
}

impl GeoDatabase {
    /// The library's own verification is not used, since it rejects files that work.
    fn parse(bytes: Vec<u8>) -> Result<Self, GeoError> {
        // The format has no checksum, and a file with gaps would only find fewer addresses.
        let has_gap = bytes.as_chunks().0.contains(&[0; GAP_BYTES]);
        let reader = maxminddb::Reader::from_source(bytes)?;
        if has_gap {
            return Err(GeoError::Gap);
        }

        let (mut has_countries, mut has_owners) = (false, false);
        for record in reader.networks(WithinOptions::default())?.take(SAMPLED_RECORDS) {
            let record = record?;
            has_countries |= country_of(&record).is_some();
            has_owners |= asn_of(&record).is_some();
        }

        if !has_countries && !has_owners {
            return Err(GeoError::Lacks("countries and no owners of networks"));
        }
        Ok(Self { reader, has_countries, has_owners })
    }
}

impl Country {
    fn new(text: &str) -> Option<Self> {
        let letters: [u8; 2] = text.as_bytes().try_into().ok()?;
        let is_valid = letters.iter().all(u8::is_ascii_alphabetic);
        is_valid.then(|| Self(letters.map(|letter| letter.to_ascii_uppercase())))
    }

    /// Its two letters.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl FromStr for Country {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let is_known = |own: &Self| COUNTRIES.split(' ').any(|code| code == own.as_str());
        let advice = match &*text.to_ascii_uppercase() {
            "UK" => "the United Kingdom is \"country:GB\"",
            "EU" => "list its members one by one",
            _ => "write its two letters from ISO 3166, such as \"country:DE\"",
        };
        let unknown = || ValueError::new(format!("{text:?} is not the code of a country"), advice);
        Self::new(text).filter(is_known).ok_or_else(unknown)
    }
}

impl fmt::Display for Country {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A field of another type only means that the file has another layout.
fn country_of(record: &LookupResult<'_, Vec<u8>>) -> Option<Country> {
    COUNTRY_PATHS.iter().find_map(|path| Country::new(record.decode_path(path).ok()??))
}

fn asn_of(record: &LookupResult<'_, Vec<u8>>) -> Option<u32> {
    // IPinfo writes `AS64496`.
    let of_text = || {
        let text: &str = record.decode_path(&[Key("asn")]).ok()??;
        text.trim_start_matches("AS").parse().ok()
    };
    ASN_PATHS.iter().find_map(|path| record.decode_path(path).ok()?).or_else(of_text)
}

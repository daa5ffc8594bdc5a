//! A large set of networks, and its text.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use evenkeel_types::decode_text_lossy;
use ipnet::IpNet;

use super::list_json::read_json;
use super::list_shape::ListShape;
use super::list_text::{Entry, EntryError, read_line, without_comment};

/// Begins a printed list. For a release that does not know this version, the line is a comment.
const SHAPES_PREFIX: &str = "# shapes, version 1: ";

/// Sorted ranges that do not overlap, so that a lookup is a binary search.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressRanges {
    v4: Vec<(u32, u32)>,
    v6: Vec<(u128, u128)>,
    entries: usize,
    skipped_lines: usize,
    first_skipped: Option<ListError>,
    /// For each URL, the shape of its last copy with entries.
    shapes: Vec<Option<ListShape>>,
    /// The version of the file that has exactly these addresses.
    pub(super) file_version: Option<u64>,
}

/// Why a text is no list. The message quotes nothing, since the file may be a secret that was named by
/// mistake.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// The line with this number is no entry.
    #[error("line {0} {1}")]
    Line(usize, #[source] EntryError),
    /// The JSON has a syntax error on this line.
    #[error("line {0} is not valid JSON")]
    Json(usize),
    /// The JSON may be an error message.
    #[error("its JSON has no address")]
    NoAddress,
    /// A label may be mistyped.
    #[error("no address has all labels of `select`, which needs JSON")]
    NothingSelected,
    /// The text may be an error message that names an address.
    #[error(
        "it has another shape than the last copy, and other addresses; if it is the list, set `check_shape = false`"
    )]
    OtherShape,
}

/// What a file or a URL had at one time.
#[derive(Debug, Default)]
pub struct ListCopy {
    /// The addresses in the copy.
    pub ranges: AddressRanges,
    shape: ListShape,
}

impl ListCopy {
    /// Reads a list as it is published: in JSON, or as [lines](AddressRanges::parse). Of JSON, only the
    /// addresses with all `labels` are taken.
    ///
    /// # Errors
    /// If the text is neither, or nothing has the labels.
    pub fn parse(bytes: &[u8], labels: &[String]) -> Result<Self, ListError> {
        let text = decode_text_lossy(bytes);
        if !text.trim_start().starts_with(['{', '[']) {
            return if labels.is_empty() {
                Self::parse_lines(&text)
            } else {
                Err(ListError::NothingSelected)
            };
        }

        let mut all = AddressRanges::default();
        let shape = read_json(&text, labels, &mut |entry| all.add(entry))
            .map_err(|error| ListError::Json(error.line()))?;
        if all.entries == 0 && text.trim() != "[]" {
            return Err(if labels.is_empty() {
                ListError::NoAddress
            } else {
                ListError::NothingSelected
            });
        }
        Ok(Self::new(all, shape))
    }

    fn parse_lines(text: &str) -> Result<Self, ListError> {
        let mut all = AddressRanges::default();
        let mut has_columns = false;

        let lines = text.lines().enumerate();
        for (index, line) in lines.flat_map(|(at, own)| own.split('\r').map(move |part| (at, part)))
        {
            let content = without_comment(line);
            match read_line(content, &mut |entry| all.add(entry)) {
                Ok(is_row) => has_columns |= is_row,
                Err(error) => {
                    all.skipped_lines += 1;
                    all.first_skipped.get_or_insert(ListError::Line(index + 1, error));
                }
            }
        }

        let shape = ListShape::of_lines(all.skipped_lines, has_columns);
        let is_other_text = all.skipped_lines > all.entries || text.trim_start().starts_with('<');
        match all.first_skipped {
            Some(error) if is_other_text => Err(error),
            _ => Ok(Self::new(all, shape)),
        }
    }

    fn new(unmerged: AddressRanges, mut shape: ListShape) -> Self {
        let ranges = unmerged.merged();
        shape.networks = ranges.len();
        Self { ranges, shape }
    }
}

impl AddressRanges {
    /// Reads lines with addresses, networks or ranges, as `Display` writes them. `#` and `;` begin a
    /// comment. Invalid lines are [skipped](Self::skipped), so that one of them cannot hold back all
    /// later bans.
    ///
    /// # Errors
    /// If most lines are invalid, or the text is HTML. An error page must not become the list.
    pub fn parse(bytes: &[u8]) -> Result<Self, ListError> {
        let text = decode_text_lossy(bytes);
        let json = text.lines().next().and_then(|line| line.strip_prefix(SHAPES_PREFIX));
        let shapes = json.and_then(|json| serde_json::from_str(json).ok());
        Ok(ListCopy::parse_lines(&text)?.ranges.with_shapes(shapes.unwrap_or_default()))
    }

    /// Remembers the result of [`Self::next_shape`] for each URL.
    #[must_use]
    pub fn with_shapes(self, shapes: Vec<Option<ListShape>>) -> Self {
        Self { shapes, ..self }
    }

    /// Remembers which version of its file was read, so that a reload need not parse it again.
    #[must_use]
    pub fn with_file_version(self, file_version: Option<u64>) -> Self {
        Self { file_version, ..self }
    }

    /// The shape that the URL with this index has after a new copy. An empty copy changes nothing.
    ///
    /// # Errors
    /// [`ListError::OtherShape`].
    pub fn next_shape(&self, url: usize, copy: &ListCopy) -> Result<Option<ListShape>, ListError> {
        match self.shapes.get(url).and_then(Option::as_ref) {
            last if copy.ranges.entries == 0 => Ok(last.cloned()),
            Some(last) if !copy.shape.may_follow(last, self.shared(&copy.ranges)) => {
                Err(ListError::OtherShape)
            }
            _ => Ok(Some(copy.shape.clone())),
        }
    }

    /// A phrase about the invalid lines of the text, if there were any.
    pub fn skipped(&self) -> Option<String> {
        let first = self.first_skipped.as_ref()?;
        Some(format!("{first} (invalid lines: {})", self.skipped_lines))
    }

    /// Whether the text had more entries than invalid lines, or no invalid line.
    pub(super) fn is_mostly_valid(&self) -> bool {
        self.skipped_lines < self.entries.max(1)
    }

    /// The addresses of both.
    #[must_use]
    pub fn union(mut self, other: &Self) -> Self {
        self.v4.extend(&other.v4);
        self.v6.extend(&other.v6);
        self.entries += other.entries;
        self.file_version = None;
        self.merged()
    }

    /// How many entries its text had. A range counts as the networks that cover it.
    pub fn entries(&self) -> usize {
        self.entries
    }

    /// `ip` must be canonical.
    #[inline]
    pub fn contains(&self, ip: IpAddr) -> bool {
        match ip {
            IpAddr::V4(ip) => has(&self.v4, ip.to_bits()),
            IpAddr::V6(ip) => has(&self.v6, ip.to_bits()),
        }
    }

    fn len(&self) -> usize {
        self.v4.len() + self.v6.len()
    }

    /// How many ranges of `other` begin within these.
    fn shared(&self, other: &Self) -> usize {
        other.v4.iter().filter(|(first, _)| has(&self.v4, *first)).count()
            + other.v6.iter().filter(|(first, _)| has(&self.v6, *first)).count()
    }

    fn merged(mut self) -> Self {
        merge(&mut self.v4);
        merge(&mut self.v6);
        self.v4.shrink_to_fit();
        self.v6.shrink_to_fit();
        self
    }

    fn add(&mut self, entry: Entry) {
        match entry {
            Entry::V4(first, last) => {
                self.entries += network_count(first.into(), last.into());
                push(&mut self.v4, (first, last));
            }
            Entry::V6(first, last) => {
                self.entries += network_count(first, last);
                push(&mut self.v6, (first, last));
            }
        }
    }
}

impl FromIterator<IpNet> for AddressRanges {
    fn from_iter<I: IntoIterator<Item = IpNet>>(networks: I) -> Self {
        let mut all = Self::default();
        networks.into_iter().for_each(|network| all.add(network.into()));
        all.merged()
    }
}

/// One network or range on each line.
impl fmt::Display for AddressRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.shapes.is_empty()
            && let Ok(json) = serde_json::to_string(&self.shapes)
        {
            writeln!(f, "{SHAPES_PREFIX}{json}")?;
        }

        for &(first, last) in &self.v4 {
            let address = Ipv4Addr::from(first);
            match network_count(first.into(), last.into()) {
                1 => writeln!(f, "{address}/{}", (first ^ last).leading_zeros())?,
                _ => writeln!(f, "{address}-{}", Ipv4Addr::from(last))?,
            }
        }
        for &(first, last) in &self.v6 {
            let address = Ipv6Addr::from(first);
            match network_count(first, last) {
                1 => writeln!(f, "{address}/{}", (first ^ last).leading_zeros())?,
                _ => writeln!(f, "{address}-{}", Ipv6Addr::from(last))?,
            }
        }
        Ok(())
    }
}

/// The least number of networks that cover exactly this range.
fn network_count(first: u128, last: u128) -> usize {
    let Some(bit) = (first ^ last).checked_ilog2() else { return 1 };

    // On each side of the most aligned address, every bit of the length is one network.
    let middle = (last >> bit) << bit;
    let lengths = [middle - first, last - middle + 1];
    if lengths == [1 << bit; 2] {
        return 1;
    }
    (lengths[0].count_ones() + lengths[1].count_ones()) as usize
}

/// Merges before the vector grows, so that repeated entries take no memory.
fn push<T: Ord + Copy>(ranges: &mut Vec<(T, T)>, range: (T, T)) {
    if ranges.len() == ranges.capacity() {
        merge(ranges);
        ranges.reserve(ranges.len() / 2);
    }
    ranges.push(range);
}

fn merge<T: Ord + Copy>(ranges: &mut Vec<(T, T)>) {
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        if overlaps {
            kept.1 = kept.1.max(next.1);
        }
        overlaps
    });
}

#[inline]
fn has<T: Ord + Copy>(ranges: &[(T, T)], value: T) -> bool {
    let at = ranges.partition_point(|(_, last)| *last < value);
    ranges.get(at).is_some_and(|(first, _)| *first <= value)
}

#[cfg(test)]
mod tests {
    use evenkeel_types::SplitMix64;
    use ipnet::{IpNet, Ipv4Subnets};

    use super::*;

    #[test]
    fn a_feed_of_f5_and_a_range_in_json_cover_their_whole_networks() {
        for text in ["192.0.2.0,24,bl,ssh", r#"["192.0.2.0-192.0.2.255"]"#] {
            assert_eq!(
                ListCopy::parse(text.as_bytes(), &[]).map(|copy| copy.ranges),
                AddressRanges::parse(b"192.0.2.0/24")
            );
        }
    }

    #[test]
    fn a_lookup_agrees_with_the_networks_and_with_the_printed_list() {
        for seed in 0..100 {
            let mut random = SplitMix64::new(seed);
            let mut address = || match random.next_u64() {
                bits if bits % 2 == 0 => {
                    IpAddr::from(Ipv4Addr::from((bits >> 54) as u32 * 0x40_1004))
                }
                bits => IpAddr::from(Ipv6Addr::from(u128::from(bits >> 54) << 118)),
            };
            let networks: Vec<_> =
                (0..40).map(|at| IpNet::new(address(), 5 + at % 8).unwrap().trunc()).collect();

            let text: Vec<_> = networks.iter().map(ToString::to_string).collect();
            let ranges = AddressRanges::parse(text.join("\n").as_bytes()).unwrap();
            let printed = AddressRanges::parse(ranges.to_string().as_bytes()).unwrap();

            let edges = networks.iter().flat_map(|net| [net.network(), net.broadcast()]);
            for ip in edges.chain((0..200).map(|_| address())) {
                let expected = networks.iter().any(|net| net.contains(&ip));
                assert_eq!(
                    [ranges.contains(ip), printed.contains(ip)],
                    [expected; 2],
                    "{seed} {ip}"
                );
            }
        }
    }

    #[test]
    fn the_formats_of_public_lists_are_read() {
        let text = "\u{feff}; DROP\r\n1.10.16.0/20 ; SBL256894\r\n# a\r\n\r\n10.0.0.1,\t::ffff:10.1.0.0/112\r::/0";
        let ranges = AddressRanges::parse(text.as_bytes()).unwrap();
        assert_eq!(ranges.to_string(), "1.10.16.0/20\n10.0.0.1/32\n10.1.0.0/16\n::/0\n");

        for (text, expected) in [
            ("203.0.113.7/24 2001:db8::1/64", "203.0.113.0/24\n2001:db8::/64\n"),
            ("192.0.2.1\t7", "192.0.2.1/32\n"),
            ("192.0.2.0/27,GB,GB-EN,London,", "192.0.2.0/27\n"),
            ("192.0.2.0\t192.0.2.255\t24\t342\tA-NET\tUS\ta@a.test", "192.0.2.0/24\n"),
            ("192.0.2.1 - 192.0.2.3", "192.0.2.1-192.0.2.3\n"),
        ] {
            let ranges = AddressRanges::parse(text.as_bytes()).unwrap();
            assert_eq!((&*ranges.to_string(), ranges.skipped()), (expected, None));
        }
    }

    #[test]
    fn json_is_a_list_only_if_it_is_complete_and_has_addresses() {
        let github = r#"{"hooks": ["192.0.2.0/24"], "web": ["10.0.0.1"]}"#;
        for (text, label, expected) in [
            (github, None, Ok("10.0.0.1/32\n192.0.2.0/24\n")),
            (github, Some("hooks"), Ok("192.0.2.0/24\n")),
            (github, Some("hook"), Err(ListError::NothingSelected)),
            (&github[..30], None, Err(ListError::Json(1))),
            ("10.0.0.1", Some("hooks"), Err(ListError::NothingSelected)),
            (r#"{"error": "blocked", "ip": "10.0.0.1"}"#, None, Err(ListError::NoAddress)),
            ("[]\n", None, Ok("")),
        ] {
            let label = label.map(str::to_owned);
            let parsed = ListCopy::parse(text.as_bytes(), label.as_slice());
            assert_eq!(parsed.map(|copy| copy.ranges.to_string()), expected.map(str::to_owned));
        }
    }

    #[test]
    fn an_invalid_line_is_skipped_but_another_text_is_no_list() {
        for line in ["192.0.2.0/2", "10.0.", "10.0.0.2, 10.0.0.x", "10.0.0.2 is blocked", "::2-::1"]
        {
            let ranges = AddressRanges::parse(format!("10.0.0.1\n{line}").as_bytes()).unwrap();
            assert_eq!(ranges.to_string(), "10.0.0.1/32\n");
            assert!(ranges.skipped().unwrap().starts_with("line 2 "), "{line}");
        }

        for (text, line) in
            [("<html>\n10.0.0.1", 1), ("10.0.0.1\nis\nblocked", 2), ("\n\n10.0.", 3)]
        {
            let error = ListError::Line(line, EntryError::Syntax);
            assert_eq!(AddressRanges::parse(text.as_bytes()), Err(error));
        }
    }

    #[test]
    fn a_range_counts_as_its_networks_and_is_printed_in_one_line() {
        for first in (0..34).map(Ipv4Addr::from_bits) {
            for last in (first.to_bits()..34).map(Ipv4Addr::from_bits) {
                let ranges = AddressRanges::parse(format!("{first}-{last}").as_bytes()).unwrap();
                assert_eq!(ranges.entries(), Ipv4Subnets::new(first, last, 0).count());

                let printed = ranges.to_string();
                assert_eq!(printed.lines().count(), 1);
                assert_eq!(AddressRanges::parse(printed.as_bytes()), Ok(ranges));
            }
        }
        assert_eq!(network_count(1, u128::MAX - 1), 254);
    }

    #[test]
    fn a_netmask_belongs_to_the_address_before_it() {
        for (text, expected) in [
            ("198.51.100.0 255.255.255.0", "198.51.100.0/24"),
            ("198.51.100.7\t 255.255.255.0 # a", "198.51.100.0/24"),
            ("198.51.100.0/255.255.255.0", "198.51.100.0/24"),
            ("198.51.100.0,255.255.255.0,office", "198.51.100.0/24"),
            ("198.51.100.0;255.255.255.0;office", "198.51.100.0/24"),
            ("198.51.100.0 ; 255.255.255.0", "198.51.100.0"),
            ("198.51.100.0 0.0.0.255", "198.51.100.0/24"),
            ("10.0.0.0 255.0.0.0, ::1, 224.0.0.0 240.0.0.0", "10.0.0.0/8\n::1\n224.0.0.0/4"),
            ("10.0.0.1 192.0.0.0 0.0.0.0", "10.0.0.1\n192.0.0.0\n0.0.0.0"),
        ] {
            let expected = AddressRanges::parse(expected.as_bytes()).unwrap();
            assert_eq!(AddressRanges::parse(text.as_bytes()), Ok(expected), "{text}");
        }

        let error = ListError::Line(1, EntryError::Netmask);
        assert_eq!(AddressRanges::parse(b"198.51.100.0 255.255.225.0"), Err(error));
    }
}

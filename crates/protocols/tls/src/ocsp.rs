//! OCSP responses (RFC 6960): checks whether one can be sent along with a certificate. Its
//! signature is for the client to check.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA224, SHA256, SHA384, SHA512, digest};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;

use crate::der::{DerReader, SEQUENCE};

/// Why a response cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OcspError {
    /// It is malformed, or reports an error.
    #[error("it is not a successful OCSP response")]
    Malformed,
    /// It is for another certificate.
    #[error("the OCSP response is for another certificate")]
    WrongCertificate,
    /// The certificate is revoked, or unknown to its issuer.
    #[error("the OCSP response says that the certificate is not good")]
    NotGood,
    /// It has expired, or is not valid yet.
    #[error("the OCSP response is out of date")]
    OutOfDate,
}

const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const ENUMERATED: u8 = 0x0a;
/// `[0]`, which contains another element.
const EXPLICIT_0: u8 = 0xa0;
/// `[0] IMPLICIT NULL`.
const GOOD: u8 = 0x80;

/// Whether the response says that the certificate with this issuer name and serial number is good
/// at `now`. Returns when the response expires, if it does.
pub(crate) fn check(
    response: &[u8],
    issuer: &[u8],
    serial: &[u8],
    now: Option<i64>,
) -> Result<Option<i64>, OcspError> {
    let basic = basic_response(response).ok_or(OcspError::Malformed)?;
    let mut rest = DerReader(single_responses(basic).ok_or(OcspError::Malformed)?);
    while let Some((_, single)) = rest.next() {
        let single = SingleResponse::read(single).ok_or(OcspError::Malformed)?;
        if single.serial == serial && single.has_issuer(issuer) {
            let expiry = single.not_after.into_iter().chain(responder_expiry(basic)).min();
            return match now {
                _ if !single.is_good => Err(OcspError::NotGood),
                Some(now)
                    if now < single.not_before || expiry.is_some_and(|expiry| expiry <= now) =>
                {
                    Err(OcspError::OutOfDate)
                }
                _ => Ok(expiry),
            };
        }
    }
    Err(OcspError::WrongCertificate)
}

/// The status of one certificate.
struct SingleResponse<'d> {
    issuer_hash: &'d [u8],
    serial: &'d [u8],
    is_good: bool,
    not_before: i64,
    not_after: Option<i64>,
}

impl<'d> SingleResponse<'d> {
    fn read(der: &'d [u8]) -> Option<Self> {
        let mut fields = DerReader(der);
        let mut id = DerReader(fields.take(SEQUENCE)?);
        id.take(SEQUENCE)?;
        let issuer_hash = id.take(OCTET_STRING)?;
        id.take(OCTET_STRING)?;
        let serial = id.take(INTEGER)?;
        let (status, _) = fields.next()?;
        let (rest, not_before) = ASN1Time::from_der(fields.0).ok()?;
        let next = DerReader(rest).take(EXPLICIT_0).map(|der| ASN1Time::from_der(der).ok());
        let not_after = match next {
            Some(next) => Some(next?.1.timestamp()),
            None => None,
        };
        Some(Self {
            issuer_hash,
            serial,
            is_good: status == GOOD,
            not_before: not_before.timestamp(),
            not_after,
        })
    }

    fn has_issuer(&self, name: &[u8]) -> bool {
        [&SHA1_FOR_LEGACY_USE_ONLY, &SHA224, &SHA256, &SHA384, &SHA512]
            .into_iter()
            .any(|algorithm| digest(algorithm, name).as_ref() == self.issuer_hash)
    }
}

/// The fields of the `BasicOCSPResponse` inside a response.
fn basic_response(response: &[u8]) -> Option<&[u8]> {
    let mut outer = DerReader(DerReader(response).take(SEQUENCE)?);
    if outer.take(ENUMERATED)? != [0] {
        return None;
    }
    let mut typed = DerReader(DerReader(outer.take(EXPLICIT_0)?).take(SEQUENCE)?);
    typed.next()?;
    DerReader(typed.take(OCTET_STRING)?).take(SEQUENCE)
}

/// When the responder's certificate expires, if it is included. Clients then reject the response.
fn responder_expiry(basic: &[u8]) -> Option<i64> {
    let mut fields = DerReader(basic);
    // Skip the data, the signature algorithm and the signature.
    fields.next()?;
    fields.next()?;
    fields.next()?;
    let certificates = DerReader(fields.take(EXPLICIT_0)?).take(SEQUENCE)?;
    Some(parse_x509_certificate(certificates).ok()?.1.validity.not_after.timestamp())
}

/// The list of statuses.
fn single_responses(basic: &[u8]) -> Option<&[u8]> {
    let mut data = DerReader(DerReader(basic).take(SEQUENCE)?);
    // Skip the optional version, the responder and the time.
    data.take(EXPLICIT_0);
    data.next()?;
    data.next()?;
    data.take(SEQUENCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn element(tag: u8, content: &[&[u8]]) -> Vec<u8> {
        let content = content.concat();
        let length = content.len();
        let head = if length < 0x80 {
            vec![tag, length as u8]
        } else {
            vec![tag, 0x82, (length >> 8) as u8, length as u8]
        };
        [head, content].concat()
    }

    /// A response with `status` for certificate 5, valid from 1 to 2 January 2027.
    fn response(status: &[u8]) -> Vec<u8> {
        let id = element(
            SEQUENCE,
            &[
                &element(SEQUENCE, &[]),
                &element(OCTET_STRING, &[digest(&SHA256, b"name").as_ref()]),
                &element(OCTET_STRING, &[b"key"]),
                &element(INTEGER, &[&[5]]),
            ],
        );
        let time = |text: &[u8]| element(0x18, &[text]);
        let not_after = element(EXPLICIT_0, &[&time(b"20270102000000Z")]);
        let single = element(SEQUENCE, &[&id, status, &time(b"20270101000000Z"), &not_after]);
        let data = element(
            SEQUENCE,
            &[
                &element(0xa2, &[&element(OCTET_STRING, &[&[7; 200]])]),
                &time(b"20270101000000Z"),
                &element(SEQUENCE, &[&single]),
            ],
        );
        let basic = element(SEQUENCE, &[&data]);
        let typed =
            element(SEQUENCE, &[&element(0x06, &[&[43]]), &element(OCTET_STRING, &[&basic])]);
        element(SEQUENCE, &[&element(ENUMERATED, &[&[0]]), &element(EXPLICIT_0, &[&typed])])
    }

    #[test]
    fn accepts_only_a_current_good_response_for_this_certificate() {
        const NEW_YEAR: i64 = 1_798_761_600;
        let good = response(&[GOOD, 0]);
        assert_eq!(check(&good, b"other", &[5], None), Err(OcspError::WrongCertificate));
        let check = |response: &[u8], serial: &[u8], now| check(response, b"name", serial, now);
        assert_eq!(check(&good, &[5], Some(NEW_YEAR)), Ok(Some(NEW_YEAR + 86_400)));
        assert_eq!(check(&good, &[5], None), Ok(Some(NEW_YEAR + 86_400)));
        assert_eq!(check(&good, &[6], Some(NEW_YEAR)), Err(OcspError::WrongCertificate));
        for now in [NEW_YEAR - 1, NEW_YEAR + 86_400] {
            assert_eq!(check(&good, &[5], Some(now)), Err(OcspError::OutOfDate));
        }
        assert_eq!(check(&response(&[0x82, 0]), &[5], None), Err(OcspError::NotGood));
        let later = element(SEQUENCE, &[&element(ENUMERATED, &[&[3]])]);
        assert_eq!(check(&later, &[5], None), Err(OcspError::Malformed));
        for end in 0..good.len() {
            assert!(check(&good[..end], &[5], None).is_err(), "cut at {end}");
        }
    }
}

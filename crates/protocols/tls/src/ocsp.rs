//! OCSP responses (RFC 6960): checks whether one can be sent along with a certificate. Its
//! signature is for the client to check.

use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;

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
const SEQUENCE: u8 = 0x30;
/// `[0]`, which contains another element.
const EXPLICIT_0: u8 = 0xa0;
/// `[0] IMPLICIT NULL`.
const GOOD: u8 = 0x80;

/// Whether the response says that the certificate with this serial number is good at `now`.
pub(crate) fn check(response: &[u8], serial: &[u8], now: Option<i64>) -> Result<(), OcspError> {
    let singles = single_responses(response).ok_or(OcspError::Malformed)?;
    let mut rest = DerReader(singles);
    while let Some((_, single)) = rest.next() {
        let single = SingleResponse::read(single).ok_or(OcspError::Malformed)?;
        if single.serial == serial {
            return match now {
                _ if !single.is_good => Err(OcspError::NotGood),
                Some(now)
                    if now < single.not_before
                        || single.not_after.is_some_and(|not_after| not_after <= now) =>
                {
                    Err(OcspError::OutOfDate)
                }
                _ => Ok(()),
            };
        }
    }
    Err(OcspError::WrongCertificate)
}

/// The status of one certificate.
struct SingleResponse<'d> {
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
        id.take(OCTET_STRING)?;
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
            serial,
            is_good: status == GOOD,
            not_before: not_before.timestamp(),
            not_after,
        })
    }
}

/// The list of statuses inside a response.
fn single_responses(response: &[u8]) -> Option<&[u8]> {
    let mut outer = DerReader(DerReader(response).take(SEQUENCE)?);
    if outer.take(ENUMERATED)? != [0] {
        return None;
    }
    let mut typed = DerReader(DerReader(outer.take(EXPLICIT_0)?).take(SEQUENCE)?);
    typed.next()?;
    let mut data = DerReader(DerReader(typed.take(OCTET_STRING)?).take(SEQUENCE)?);
    let mut data = DerReader(data.take(SEQUENCE)?);
    // Skip the optional version, the responder and the time.
    data.take(EXPLICIT_0);
    data.next()?;
    data.next()?;
    data.take(SEQUENCE)
}

/// A sequence of DER elements.
struct DerReader<'d>(&'d [u8]);

impl<'d> DerReader<'d> {
    /// The next element's content, if it has this tag.
    fn take(&mut self, tag: u8) -> Option<&'d [u8]> {
        if self.0.first() == Some(&tag) { self.next().map(|(_, content)| content) } else { None }
    }

    /// The next element's tag and content.
    fn next(&mut self) -> Option<(u8, &'d [u8])> {
        let (&[tag, short], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match short {
            0..=0x7f => (usize::from(short), rest),
            // A length of up to three bytes; 16 MiB are enough.
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(short & 0x7f))?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }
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
                &element(OCTET_STRING, &[b"name"]),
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
        assert_eq!(check(&good, &[5], Some(NEW_YEAR)), Ok(()));
        assert_eq!(check(&good, &[5], None), Ok(()));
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

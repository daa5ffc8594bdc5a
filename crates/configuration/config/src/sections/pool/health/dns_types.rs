//! DNS record types and response codes that probes use (RFC 1035).

use evenkeel_schema::prelude::*;

macro_rules! dns_keywords {
    ($(#[doc = $doc:literal])+ $name:ident: $($variant:ident $text:literal $number:literal),+) => {
        keyword_enum! {
            $(#[doc = $doc])+
            pub enum $name { $($variant = $text,)+ }
        }

        impl $name {
            /// Its number in messages.
            pub const fn number(self) -> u16 {
                match self { $(Self::$variant => $number,)+ }
            }
        }
    };
}

dns_keywords! {
    /// A type of record.
    DnsRecord: A "A" 1, Aaaa "AAAA" 28, Cname "CNAME" 5, Mx "MX" 15, Ns "NS" 2, Ptr "PTR" 12, Soa "SOA" 6,
    Srv "SRV" 33, Txt "TXT" 16
}

dns_keywords! {
    /// A response code.
    DnsCode: NoError "NOERROR" 0, FormErr "FORMERR" 1, ServFail "SERVFAIL" 2, NxDomain "NXDOMAIN" 3,
    NotImp "NOTIMP" 4, Refused "REFUSED" 5
}

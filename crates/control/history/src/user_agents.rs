//! Names the browser, the system or the bot in a `User-Agent`.
//!
//! A client can claim anything, so these names are only displayed, and decide nothing. In each table the
//! first match wins, and the texts to find are in lower case.

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_64;

/// A word with one of these is the name of a bot, so most bots need no entry in [`BOTS`].
const BOT_WORDS: [&str; 4] = ["bot", "crawl", "spider", "scraper"];
/// Makers of phones, whose names contain such a word.
const PHONES: [&str; 1] = ["cubot"];

const BOTS: &[(&str, &str)] = &[
    ("googlebot", "Googlebot"),
    ("googleother", "GoogleOther"),
    ("google-inspectiontool", "Google Inspection Tool"),
    ("mediapartners-google", "Google AdSense"),
    ("chrome-lighthouse", "Lighthouse"),
    ("bingbot", "Bingbot"),
    ("bingpreview", "Bingbot"),
    ("yahoo! slurp", "Yahoo Slurp"),
    ("chatgpt-user", "ChatGPT-User"),
    ("claude-user", "Claude-User"),
    ("perplexity-user", "Perplexity-User"),
    ("meta-external", "Meta"),
    ("facebookexternalhit", "Facebook"),
    ("whatsapp/", "WhatsApp"),
    ("mastodon/", "Mastodon"),
    ("feedly", "Feedly"),
    ("miniflux", "Miniflux"),
    ("freshrss", "FreshRSS"),
    ("uptime-kuma", "Uptime Kuma"),
    ("pingdom", "Pingdom"),
    ("statuscake", "StatusCake"),
    ("prometheus/", "Prometheus"),
    ("blackbox", "Prometheus"),
    ("kube-probe", "Kubernetes"),
    ("elb-healthchecker", "AWS health checks"),
    ("let's encrypt", "Let's Encrypt"),
    ("censys", "Censys"),
    ("zgrab", "ZGrab"),
    ("masscan", "Masscan"),
    ("nmap", "Nmap"),
    ("nuclei", "Nuclei"),
    ("sqlmap", "sqlmap"),
    ("headlesschrome", "Headless Chrome"),
    ("scrapy", "Scrapy"),
    ("curl/", "curl"),
    ("wget/", "Wget"),
    ("python", "Python"),
    ("go-http-client", "Go"),
    ("java/", "Java"),
    ("java-http-client", "Java"),
    ("apache-httpclient", "Java"),
    ("node-fetch", "Node.js"),
    ("axios/", "Node.js"),
    ("libwww-perl", "Perl"),
    ("guzzlehttp", "PHP"),
];

/// Most browsers also claim to be Chrome and Safari, so those come last.
const BROWSERS: &[(&str, &str)] = &[
    ("edg/", "Edge"),
    ("edge/", "Edge"),
    ("edga/", "Edge"),
    ("edgios/", "Edge"),
    ("opr/", "Opera"),
    ("opera", "Opera"),
    ("samsungbrowser/", "Samsung Internet"),
    ("yabrowser/", "Yandex Browser"),
    ("vivaldi/", "Vivaldi"),
    ("duckduckgo/", "DuckDuckGo"),
    ("ddg/", "DuckDuckGo"),
    ("ucbrowser/", "UC Browser"),
    ("instagram", "Instagram"),
    ("fbav/", "Facebook"),
    ("gsa/", "Google app"),
    ("firefox/", "Firefox"),
    ("fxios/", "Firefox"),
    ("crios/", "Chrome"),
    ("chrome/", "Chrome"),
    ("safari/", "Safari"),
    ("trident/", "Internet Explorer"),
];

/// iOS also claims to be macOS, and Android to be Linux.
const SYSTEMS: &[(&str, &str)] = &[
    ("windows", "Windows"),
    ("iphone", "iOS"),
    ("ipad", "iOS"),
    ("android", "Android"),
    ("cros ", "ChromeOS"),
    ("macintosh", "macOS"),
    ("bsd", "BSD"),
    ("linux", "Linux"),
];

const OTHER: &str = "Other";
const CACHE_SLOTS: usize = 1_024;

/// What a `User-Agent` claims to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Agent {
    Person {
        browser: &'static str,
        system: &'static str,
    },
    Bot(Cow<'static, str>),
    /// No request was read, as from a banned client, so nothing is claimed.
    Unread,
}

/// Remembers which of the recent user agents are bots, by their hashes.
#[derive(Debug)]
pub(crate) struct BotCache(Vec<Option<(u64, bool)>>);

impl Agent {
    pub(crate) fn parse(user_agent: &str) -> Self {
        let lower = user_agent.to_ascii_lowercase();
        let find = |table: &[(&str, &'static str)]| {
            table.iter().find(|(text, _)| lower.contains(text)).map(|(_, name)| *name)
        };

        if lower.is_empty() {
            Self::Bot("No user agent".into())
        } else if let Some(name) = find(BOTS) {
            Self::Bot(name.into())
        } else if let Some(name) = bot_word(user_agent, &lower) {
            Self::Bot(name.to_owned().into())
        } else if lower.contains("http://") || lower.contains("https://") {
            // Bots name a page about themselves, which no browser does.
            Self::Bot(OTHER.into())
        } else {
            let browser = find(BROWSERS).unwrap_or(OTHER);
            Self::Person { browser, system: find(SYSTEMS).unwrap_or(OTHER) }
        }
    }

    pub(crate) fn browser(&self) -> Option<&str> {
        if let Self::Person { browser, .. } = self { Some(browser) } else { None }
    }

    pub(crate) fn system(&self) -> Option<&str> {
        if let Self::Person { system, .. } = self { Some(system) } else { None }
    }

    pub(crate) fn bot(&self) -> Option<&str> {
        if let Self::Bot(name) = self { Some(name) } else { None }
    }
}

impl Default for BotCache {
    fn default() -> Self {
        Self(vec![None; CACHE_SLOTS])
    }
}

impl BotCache {
    pub(crate) fn is_bot(&mut self, user_agent: &[u8]) -> bool {
        let hash = xxh3_64(user_agent);
        let slot = &mut self.0[hash as usize % CACHE_SLOTS];
        if let Some((known, is_bot)) = *slot
            && known == hash
        {
            return is_bot;
        }

        let is_bot = Agent::parse(&String::from_utf8_lossy(user_agent)).bot().is_some();
        *slot = Some((hash, is_bot));
        is_bot
    }
}

/// The first word that names a bot, as it is written.
fn bot_word<'a>(user_agent: &'a str, lower: &str) -> Option<&'a str> {
    let is_name = |text: &str| BOT_WORDS.iter().any(|word| text.contains(word));
    if !is_name(lower) {
        return None;
    }

    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter);
    let mut words = user_agent.split(is_separator).zip(lower.split(is_separator));
    let is_phone = |word: &str| PHONES.iter().any(|phone| word.starts_with(phone));
    words.find(|(_, word)| is_name(word) && !is_phone(word)).map(|(written, _)| written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[rustfmt::skip]
    fn common_user_agents_have_their_names() {
        let chrome = "AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36";
        let webkit = "Mozilla/5.0 (iPhone; CPU iPhone OS 18_6 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko)";

        for (user_agent, browser, system) in [
            (&*format!("Mozilla/5.0 (Windows NT 10.0; Win64; x64) {chrome}"), "Chrome", "Windows"),
            (&format!("Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) {chrome} Edg/140.0"), "Edge", "macOS"),
            (&format!("Mozilla/5.0 (Linux; Android 13; CUBOT_P80) {chrome}"), "Chrome", "Android"),
            (&format!("Mozilla/5.0 (X11; CrOS x86_64 14541.0.0) {chrome}"), "Chrome", "ChromeOS"),
            (&format!("{webkit} Version/18.6 Mobile/15E148 Safari/604.1"), "Safari", "iOS"),
            (&format!("{webkit} FxiOS/143.0 Mobile/15E148 Safari/605.1.15"), "Firefox", "iOS"),
            ("Mozilla/5.0 (X11; Linux x86_64; rv:143.0) Gecko/20100101 Firefox/143.0", "Firefox", "Linux"),
            ("Mozilla/5.0 (Android) Nextcloud-android/3.30.0", "Other", "Android"),
        ] {
            assert_eq!(Agent::parse(user_agent), Agent::Person { browser, system }, "{user_agent}");
        }

        for (user_agent, name) in [
            (&*format!("Mozilla/5.0 (Linux; Android 6.0.1) {chrome} (compatible; Googlebot/2.1)"), "Googlebot"),
            ("Mozilla/5.0 AppleWebKit/537.36 (compatible; GPTBot/1.2; +https://openai.com/gptbot)", "GPTBot"),
            ("Mozilla/5.0 (compatible; Baiduspider/2.0; +http://www.baidu.com/search/spider.html)", "Baiduspider"),
            ("Mozilla/5.0 (compatible; Fetcher/1.0; +https://example.com/about)", "Other"),
            ("curl/8.14.1", "curl"),
            ("", "No user agent"),
        ] {
            assert_eq!(Agent::parse(user_agent).bot(), Some(name), "{user_agent}");
        }
    }
}

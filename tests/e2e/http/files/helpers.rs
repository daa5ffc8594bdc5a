//! A folder to serve.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_testkit::{Client, Config, Evenkeel, Response, TempDir};

use crate::support::start;

/// The folder `public` in a temporary one.
pub(super) struct Site(pub(super) TempDir);

impl Site {
    /// Each file has its own name as its content.
    pub(super) fn with(names: &[&str]) -> Self {
        let site = Self(TempDir::new());
        fs::create_dir(site.path("")).unwrap();
        names.iter().for_each(|name| site.write(name, name));
        site
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("public").join(name)
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    pub(super) fn set_modified(&self, name: &str, seconds: u64) {
        File::open(self.path(name))
            .unwrap()
            .set_modified(UNIX_EPOCH + Duration::from_secs(seconds))
            .unwrap();
    }

    /// The keys of a route that serves it, followed by `more`.
    pub(super) fn keys(&self, more: &str) -> String {
        format!("files.root = {:?}\n{more}", self.path(""))
    }

    pub(super) fn config(&self, more: &str) -> Config {
        Config::http().route("path = '/**'", self.keys(more))
    }

    pub(super) fn serve(&self, more: &str) -> Evenkeel {
        start(self.config(more))
    }
}

/// `line` is a method and a path.
pub(super) fn request(proxy: &Evenkeel, line: &str, fields: &[&str]) -> Response {
    let fields: String = fields.iter().flat_map(|field| [field, "\r\n"]).collect();
    let mut client = Client::connect(proxy.web());
    client.send(format!("{line} HTTP/1.1\r\nhost: a\r\n{fields}\r\n"));
    client.response(line.split(' ').next().unwrap())
}

pub(super) fn get(proxy: &Evenkeel, path: &str) -> Response {
    request(proxy, &format!("GET {path}"), &[])
}

/// The links in a listing.
pub(super) fn links(response: &Response) -> Vec<String> {
    assert_eq!(response.status, 200);
    let page = response.text();
    page.split("href=\"").skip(1).map(|rest| rest.split('"').next().unwrap().to_owned()).collect()
}

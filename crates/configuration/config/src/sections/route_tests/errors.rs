//! Error pages that routes share.

use std::sync::Arc;

use crate::{EmptySource, Files, Source, load};

/// Has this text in every file.
struct Pages(&'static str);

impl Source for Pages {
    fn include(&self, pattern: &str) -> Result<Files<'_>, String> {
        EmptySource.include(pattern)
    }
    fn env(&self, _: &str) -> Option<String> {
        None
    }
    fn secret_file(&self, _: &str) -> Result<String, String> {
        Ok(self.0.into())
    }
    fn page_file(&self, _: &str) -> Result<Vec<u8>, String> {
        Ok(self.0.into())
    }
}

#[test]
fn a_page_is_held_once_for_all_routes_and_statuses() {
    let text = "[listener.web]\nbind = ':80'\nprotocol = 'http'\nroute = [
            { when.path = '/a', respond.status = 200, errors.pages = { 404 = 'e', 5xx = './e' } },
            { when.path = '/b', respond.status = 200, errors.pages.404 = 'e' }]";

    for page in ["sorry", "\u{feff}sorry"] {
        let config = load(text, "x.toml", &Pages(page)).unwrap();
        let routes = config.listener("web").unwrap().routes();
        let content = |route: usize, status| {
            &routes[route].policies.errors.on().unwrap().find(status, None).unwrap().content
        };

        assert_eq!(&**content(0, 404), b"sorry");
        assert!(Arc::ptr_eq(content(0, 404), content(0, 503)));
        assert!(Arc::ptr_eq(content(0, 404), content(1, 404)));
    }
}

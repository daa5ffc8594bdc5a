//! What a reload does to the keys that name extensions.

use evenkeel::extend::*;
use evenkeel_testkit::{Origin, WAIT_TIMEOUT, wait_until};

use crate::helpers::{EmbeddedProxy, builder};

struct TeapotFilter;

impl Filter for TeapotFilter {
    fn request(&self, _: &mut Request<'_>) -> Decision {
        Decision::Respond { status: 418, body: String::new() }
    }
}

/// Lists this address.
struct SingleTargetSource(String);

impl Discovery for SingleTargetSource {
    async fn list(&self, _: &str) -> Result<Vec<DiscoveredTarget>, BoxError> {
        Ok(vec![DiscoveredTarget { address: self.0.clone(), weight: 1, priority: 0 }])
    }
}

#[tokio::test]
async fn every_key_that_names_an_extension_takes_effect() {
    let [a, b, teapot] = ["a", "b", "teapot"].map(Origin::start);
    teapot.set(|behaviour| behaviour.status = 418);
    let discovery = Extensions::new()
        .discovery("b", SingleTargetSource(b.to_string()))
        .discovery("tea", SingleTargetSource(teapot.to_string()));
    let extensions = discovery.filter("tea", TeapotFilter);
    let base = builder(&[&a]).extensions(extensions.clone());
    let route = "[[listener.main.route]]\nwhen.path = '/'\npool = 'main'";
    let fed = |source: &str| {
        builder(&[]).extensions(extensions.clone()).pool(format!("discover.custom = '{source}'"))
    };
    let mut program = EmbeddedProxy::start(base.clone()).await;
    for (key, before, after) in [
        ("listener.NAME.filters", base.clone(), base.clone().listener("filters = 'tea'")),
        (
            "listener.NAME.route.filters",
            base.clone().toml(route),
            base.toml(route).toml("filters = 'tea'"),
        ),
        ("pool.NAME.discover.custom", fed("b"), fed("tea")),
    ] {
        for (config, status) in [(before, 200), (after, 418)] {
            program.server.reload(config.build()).unwrap();
            assert_eq!(
                program.admin.config().contains("\"tea\""),
                status == 418,
                "{key}: what is shown"
            );
            wait_until(key, WAIT_TIMEOUT, || program.client().get("/").status == status);
        }
    }
}

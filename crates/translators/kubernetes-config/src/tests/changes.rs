//! A translation that reuses the previous one has the result of a new one.

use evenkeel_config::contribution::Contributions;
use evenkeel_test_size::test_size;
use evenkeel_types::SplitMix64;

use super::Cluster;
use crate::{Kind, Objects, StatusUpdate, Translation};

const NOW: &str = "2026-01-02T00:00:00Z";

/// Objects with the variants of their `spec`. Their names and conditions conflict.
const VARIANTS: [(&str, &[&str]); 9] = [
    (
        "Gateway a/g",
        &[
            "gatewayClassName: ours, listeners: [{name: l, port: 80, protocol: HTTP}]",
            "gatewayClassName: ours, listeners: [{name: l, port: 81, protocol: HTTP, hostname: x.test}]",
            "gatewayClassName: ours, listeners: [{name: l, port: 80, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}]",
            "gatewayClassName: other, listeners: [{name: l, port: 80, protocol: HTTP}]",
        ],
    ),
    (
        "GatewayClass /other",
        &["controllerName: evenkeel/gateway-controller", "controllerName: a.test/b"],
    ),
    (
        "HTTPRoute a/one",
        &[
            "parentRefs: [{name: g}], rules: [{backendRefs: [{name: app, port: 80}]}]",
            "parentRefs: [{name: g}], hostnames: [x.test, y.test], rules: [{filters: [{type: RequestRedirect, requestRedirect: {hostname: z.test}}]}]",
            "parentRefs: [{name: g}], rules: [{matches: [{path: {type: RegularExpression, value: '('}}, {method: GET}], backendRefs: [{name: web, port: 80}]}]",
        ],
    ),
    (
        "GRPCRoute a/one",
        &[
            "parentRefs: [{name: g}], rules: [{matches: [{method: {service: s}}], backendRefs: [{name: app, port: 80}]}]",
        ],
    ),
    (
        "HTTPRoute a/two",
        &[
            "parentRefs: [{name: g}], rules: [{backendRefs: [{name: web, port: 80}, {name: app, namespace: b, port: 80}]}]",
            "parentRefs: [{name: g}], rules: [{backendRefs: [{name: web, port: 80}], filters: [\
            {type: RequestMirror, requestMirror: {backendRef: {name: web, port: 80}}}, \
            {type: RequestMirror, requestMirror: {backendRef: {name: app, port: 80}, percent: 5}}]}]",
        ],
    ),
    ("Service a/app", &["ports: [{port: 80}]", "ports: [{port: 81}]"]),
    (
        "RoutePolicy a/p",
        &[
            "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: g}], allow: 10.0.0.0/8",
            "targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: one}], forward_auth: {backendRef: {name: app, port: 80}}",
            "targetRefs: [{kind: HTTPRoute, name: two}], alow: 10.0.0.0/8",
        ],
    ),
    ("Service b/app", &["ports: [{port: 80}]"]),
    (
        "ReferenceGrant b/grant",
        &[
            "from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: a}], to: [{kind: Service}]",
        ],
    ),
];

fn kind(id: &str) -> Kind {
    Kind::named(id.split(' ').next().unwrap()).unwrap()
}

#[test]
#[ignore = "takes long"]
fn any_sequence_of_changes_has_the_result_of_a_new_translation() {
    for seed in 0..test_size(2, 8) {
        let mut random = SplitMix64::new(seed);
        let mut cluster = Cluster::new();
        let fixed = cluster.all.len();
        let mut present = Vec::new();
        let (mut objects, mut translation) = (cluster.objects(), Translation::default());
        let mut contributions = Contributions::default();
        for step in 0..60 {
            let (id, specs) = VARIANTS[random.below(VARIANTS.len() as u64) as usize];
            if let Some(index) = present.iter().position(|known| *known == id) {
                present.remove(index);
                cluster.all.remove(fixed + index);
            }
            if random.below(6) == 0 {
                objects.remove(&id.parse().unwrap());
            } else {
                let spec = specs[random.below(specs.len() as u64) as usize];
                cluster.add(id, &format!("spec: {{{spec}}}"));
                present.push(id);
                objects.insert(kind(id), cluster.all.last().unwrap().clone());
            }
            translation = translation.next(&cluster.config, &objects, Some("here"));
            contributions.set("kubernetes", translation.contribution.clone());
            let merged = contributions.merge(&cluster.config);
            let (new, new_merged, new_updates) = cluster.evaluate(NOW);
            let at = format!("seed {seed}, step {step}");
            assert_eq!(translation.contribution, new.contribution, "{at}");
            assert_eq!(
                translation.notices(&merged.rejected),
                new.notices(&new_merged.rejected),
                "{at}"
            );
            assert_eq!(merged.config, new_merged.config, "{at}");
            assert_eq!(cluster.updates(&translation, &objects, &merged, NOW), new_updates, "{at}");
            write_status(&mut cluster, &mut objects, &present, new_updates);
            assert_eq!(
                cluster.updates(&translation, &objects, &merged, NOW).len(),
                cluster.evaluate(NOW).2.len(),
                "{at}"
            );
        }
    }
}

/// Only for the objects in `present`, which are the last ones of the cluster.
fn write_status(
    cluster: &mut Cluster,
    objects: &mut Objects,
    present: &[&str],
    updates: Vec<StatusUpdate>,
) {
    let fixed = cluster.all.len() - present.len();
    for update in updates {
        if let Some(index) = present.iter().position(|id| id.parse() == Ok(update.object.clone())) {
            cluster.all[fixed + index]["status"] = update.status;
            objects.insert(update.object.kind, cluster.all[fixed + index].clone());
        }
    }
}

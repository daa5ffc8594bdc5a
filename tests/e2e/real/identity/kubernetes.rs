//! Service account tokens of a real kube-apiserver.

use evenkeel_testkit::{
    Config, ExternalProcess, Netns, ReadyCheck, TempDir, TestCa, WAIT_TIMEOUT, need, skip,
    wait_until,
};
use serde_json::{Value, json};

use crate::real::helpers::{run, stdout_of};
use crate::real::http::jwks::{status, wait_keys};
use crate::support::start;

const SERVER: &str = "https://127.0.0.1:6443";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const FLAGS: &str = "--etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 \
    --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --authorization-mode=RBAC \
    --tls-cert-file={dir}/tls.pem --tls-private-key-file={dir}/tls.key --cert-dir={dir} \
    --service-account-key-file={dir}/tls.pem --service-account-signing-key-file={dir}/tls.key \
    --service-account-issuer=https://127.0.0.1:6443 --token-auth-file={dir}/users";

#[test]
#[ignore = "needs etcd"]
fn service_account_tokens_are_verified() {
    need!("kube-apiserver", "etcd", "curl");
    let Ok(netns) = Netns::new() else { skip!("no network namespace") };
    let dir = TempDir::new();
    let authority = TestCa::new("cluster");
    authority.issue(&["127.0.0.1"]).write_separately(dir.path(), "tls");
    let ca = dir.write("ca", &authority.pem()).display().to_string();
    dir.write("users", "admin,admin,1,system:masters\n");
    let spawn = |program: &str, flags: &str| {
        let flags = dir.expand(flags);
        ExternalProcess::start(
            program,
            &flags.split(' ').collect::<Vec<_>>(),
            &ReadyCheck::Immediate,
        )
    };
    let call = |path: &str, more: &[&str]| {
        let url = format!("{SERVER}{path}");
        let args = ["-s", "--cacert", &ca, "--oauth2-bearer", "admin", &url];
        stdout_of(&run("curl", &[&args, more].concat()))
    };
    let post = |path: &str, body: Value| -> Value {
        let args = ["-H", "content-type: application/json", "-d", &body.to_string()];
        serde_json::from_str(&call(path, &args)).unwrap()
    };
    let token = |audience: &str| {
        let reply =
            post(&format!("{ACCOUNTS}/app/token"), json!({"spec": {"audiences": [audience]}}));
        reply["status"]["token"].as_str().unwrap_or_else(|| panic!("{reply}")).to_owned()
    };
    netns.enter(|| {
        let _etcd = spawn("etcd", "--data-dir={dir}/etcd --unsafe-no-fsync");
        let server = spawn("kube-apiserver", FLAGS);
        wait_until("a service account", 12 * WAIT_TIMEOUT, || {
            assert!(server.exited().is_none(), "{}", server.stderr());
            call("/readyz", &["--retry", "1", "--retry-all-errors"]) == "ok"
                && post(ACCOUNTS, json!({"metadata": {"name": "app"}}))["kind"] == "ServiceAccount"
        });
        let file = dir.write("token", &token(SERVER));
        for source in [format!("jwks = '{SERVER}/openid/v1/jwks'"), format!("openid = '{SERVER}'")]
        {
            let jwt = format!(
                "jwt = {{ {source}, ca = '{ca}', token.file = {file:?}, audience = 'shop' }}"
            );
            let proxy =
                start(Config::http().listener(jwt).route("path = '/'", "respond.status = 200"));
            wait_keys(&proxy, "web");
            assert_eq!(
                ["shop", "bank"].map(|to| status(&proxy, &token(to))),
                [200, 401],
                "{source}"
            );
        }
    });
}

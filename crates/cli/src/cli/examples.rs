//! The examples below the options in `--help`.

use crate::exit;

pub(super) fn top() -> String {
    format!(
        "\
Examples:
  evenkeel demo
  evenkeel http 127.0.0.1:8080 127.0.0.1:8081 127.0.0.1:8082
  evenkeel tcp :3306 db1:3306 db2:3306 --algorithm least-connections
  evenkeel udp :53 10.0.0.2:53 10.0.0.3:53
  evenkeel run evenkeel.toml
  evenkeel status

{}",
        exit::table()
    )
}

pub(super) fn run() -> String {
    format!(
        "\
Examples:
  evenkeel run
  evenkeel run /etc/evenkeel/evenkeel.toml

Signals:
  HUP        reload the configuration; an invalid one changes nothing
  TERM, INT  stop: accept no new connections, and let connections finish within `grace`;
             a second one stops at once

{}",
        exit::table()
    )
}

pub(super) const DEMO: &str = "\
Examples:
  evenkeel demo
  evenkeel demo cluster";

pub(super) const HTTP: &str = "\
Examples:
  evenkeel http :8080 :8081 :8082
  evenkeel http :8080 10.0.0.1:8000 10.0.0.2:8000
  evenkeel http :8080 app1:8000 app2:8000 --health /healthz --sticky
  evenkeel http :443 app1:8000 app2:8000 --tls cert.pem,key.pem
  evenkeel http :8080 app1:8000 app2:8000 --print-config > evenkeel.toml";

pub(super) const TCP: &str = "\
Examples:
  evenkeel tcp :3306 db1:3306 db2:3306 --algorithm least-connections
  evenkeel tcp 127.0.0.1:6379 10.0.0.1:6379 unix:/run/redis.sock --health tcp --admin off";

pub(super) const UDP: &str = "\
Examples:
  evenkeel udp :53 10.0.0.2:53 10.0.0.3:53 --health dns
  evenkeel udp :514 logs1:514 logs2:514 --print-config > evenkeel.toml";

pub(super) const FILES: &str = "\
Examples:
  evenkeel files :8080 public
  evenkeel files 127.0.0.1:8080 dist --fallback /index.html";

pub(super) const CHECK: &str = "\
Examples:
  evenkeel check
  evenkeel check /etc/evenkeel/evenkeel.toml
  evenkeel check --schema > evenkeel.schema.json

The exit code is 0 if there is no problem, and 78 otherwise.";

pub(super) const DOCTOR: &str = "\
Examples:
  evenkeel doctor evenkeel.toml
  evenkeel doctor evenkeel.toml | sudo sh

For automatic certificates, it checks the CA, the DNS records and the ports for challenges.
It also checks that the systemd service can use the paths in the file, and what HTTP/3, VRRP,
direct server return and pools with source = \"client\" need, such as capabilities and routes.
The exit code is 0 if nothing is missing, and 1 otherwise.";

pub(super) const EXPLAIN: &str = "\
Examples:
  evenkeel explain evenkeel.toml GET https://api.example.com/v1/x --from 10.1.2.3 -H 'x-canary: 1'
  evenkeel explain evenkeel.toml tls db.example.com:5432
  evenkeel explain --live GET http://localhost:8080/

Nothing is sent to a target. Besides HTTP requests, it explains tcp :3306, tls HOST:PORT and udp :53.";

pub(super) const PLAN: &str = "\
Examples:
  evenkeel plan
  evenkeel plan new.toml

Nothing is changed. The running process reads the text as if it were in its own file, so relative paths start there.
The exit code is 78 if it has problems.";

pub(super) const REPLAY: &str = "\
Example:
  evenkeel replay new.toml --log access.json

Nothing is sent, and no process needs to run.";

pub(super) const CONFIRM: &str = "\
Example:
  evenkeel reload --confirm 60s
  evenkeel confirm";

pub(super) const ROLLBACK: &str = "\
Examples:
  evenkeel rollback
  evenkeel rollback --list
  evenkeel rollback 3 --dry-run

The file is not changed. A rollback is itself a change, so a second rollback undoes it.
In a fleet, all nodes return to an earlier shared configuration.";

pub(super) const RELOAD: &str = "\
Examples:
  evenkeel reload
  evenkeel reload --confirm 60s
  evenkeel reload --api unix:/run/evenkeel.sock

The exit code is 78 if the new configuration was rejected; the old one then stays in use.";

pub(super) const STATUS: &str = "\
Examples:
  evenkeel status
  evenkeel status targets --pool app --status unhealthy
  evenkeel status errors
  evenkeel status events --watch
  evenkeel status slow --pool app
  evenkeel status nodes --status problem
  evenkeel status certificates
  evenkeel status connections --watch
  evenkeel status targets --json | jq '.[].address'

Values of --status: up, unknown, draining, disabled, unresolved, failing, down, ejected, open,
half-open; healthy, unhealthy.
A target is healthy if it is up, or if it is unknown (not probed yet) and gets traffic.
For nodes: joining, active, draining, overloaded, failing, unreachable, left; healthy, problem.";

pub(super) const TOP: &str = "\
Examples:
  evenkeel top
  ssh -t HOST evenkeel top

Press ? for the keys, and q to quit. Nothing is changed without a confirmation.";

pub(super) const TARGET: &str = "\
Examples:
  evenkeel target add app 10.0.0.7:8080 --weight 3
  evenkeel target drain app 10.0.0.1:8080 --wait";

pub(super) const TARGET_ADD: &str = "\
Examples:
  evenkeel target add app 10.0.0.7:8080
  evenkeel target add app 10.0.0.7:8080 --weight 3 --max-connections 200 --save";

pub(super) const TARGET_REMOVE: &str = "\
Example:
  evenkeel target remove app 10.0.0.7:8080 --save";

pub(super) const TARGET_SET: &str = "\
Examples:
  evenkeel target set app 10.0.0.7:8080 --weight 5
  evenkeel target set app 10.0.0.7:8080 --max-connections none --save";

pub(super) const TARGET_DRAIN: &str = "\
Examples:
  evenkeel target drain app 10.0.0.7:8080
  evenkeel target drain app 10.0.0.7:8080 --wait --timeout 30s --then close

This lasts until `target enable`, also across restarts. In a fleet, it applies to all nodes.";

pub(super) const TARGET_ENABLE: &str = "\
Example:
  evenkeel target enable app 10.0.0.7:8080";

pub(super) const TARGET_DISABLE: &str = "\
Example:
  evenkeel target disable app 10.0.0.7:8080

This lasts until `target enable`, also across restarts. In a fleet, it applies to all nodes.";

pub(super) const ROUTE: &str = "\
Examples:
  evenkeel route list web
  evenkeel route add web checkout 'when.path=/buy/**' pool=shop --save";

pub(super) const ROUTE_LIST: &str = "\
Examples:
  evenkeel route list web
  evenkeel route list web checkout";

pub(super) const ROUTE_ADD: &str = "\
Examples:
  evenkeel route add web checkout 'when.path=/buy/**' pool=shop
  evenkeel route add web old when.host=old.example.com redirect.to=https://example.com/ --save
  evenkeel route add web canary 'when.header = { x-canary = \"1\" }' pool=canary order=1

Without --save, the route is gone after the next reload or restart.
In a fleet, a change of a shared route is always stored.";

pub(super) const ROUTE_SET: &str = "\
Examples:
  evenkeel route set web checkout pool=new-shop
  evenkeel route set web checkout split.shop=95 split.new-shop=5 --save
  evenkeel route set web checkout order=

Without --save, the change is undone by the next reload or restart.
In a fleet, a change of a shared route is always stored.";

pub(super) const ROUTE_REMOVE: &str = "\
Examples:
  evenkeel route remove web checkout --save
  evenkeel route remove web 'path=/old/**'

Without --save, a route of the configuration file is back after the next reload or restart.
In a fleet, a change of a shared route is always stored.";

pub(super) const CONNECTION: &str = "\
Examples:
  evenkeel status connections
  evenkeel connection close 0-42
  evenkeel connection close --pool app --target 10.0.0.7:8080";

pub(super) const ORIGIN: &str = "\
Examples:
  evenkeel origin 127.0.0.1:8081 --name blue
  evenkeel origin 127.0.0.1:8082 --delay 200ms

Query parameters control the response: ?delay=2s, ?status=503, ?size=10MiB, or ?cut, which aborts it halfway.";

pub(super) const HEALTH: &str = "\
Example:
  evenkeel health

If EVENKEEL_HEALTH_SOCKET has the same value here and in the serving process, as in the container image, this works without an \
admin API, and fails if a worker is stalled or an agent has no tunnel. Otherwise it asks the admin API for /ready.";

pub(super) const UPGRADE: &str = "\
Example:
  evenkeel upgrade

First install the new version at the path of the old one. If it does not start, the old process keeps serving, and this command
fails. Plain TCP connections and WebSockets move to the new process; other connections may finish within `upgrade_grace`.";

pub(super) const VRRP_GIVE_UP: &str = "\
Example:
  evenkeel vrrp give-up web";

pub(super) const VRRP: &str = "\
Examples:
  evenkeel status vrrp
  evenkeel vrrp give-up web";

pub(super) const COMPLETIONS: &str = "\
Examples:
  evenkeel completions bash > /etc/bash_completion.d/evenkeel
  evenkeel completions fish > ~/.config/fish/completions/evenkeel.fish";

pub(super) const MAN: &str = "\
Examples:
  evenkeel man | man -l -
  evenkeel man --dir /usr/local/share/man/man1";

pub(super) const NOTIFY: &str = "\
Examples:
  evenkeel notify test
  evenkeel notify mute app.example.com --for 2h
  evenkeel notify unmute app.example.com";

# shellcheck shell=sh disable=SC2034,SC2154 # The import writes variables before this part, and steps after it.
set -u
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
config=/etc/evenkeel/evenkeel.toml
drop_in=/etc/systemd/system/$program.service.d/evenkeel.conf
state=/var/lib/evenkeel-switch
# One command for each change that a switch has made, the oldest first.
undo_log=$state/undo
# The configuration that the last switch has installed.
installed=$state/installed

say() { printf '%s\n' "$*" >&2; }
quote() { printf "'%s'" "$(printf %s "$1" | sed "s/'/'\\\\''/g")"; }
is_active() { systemctl is-active --quiet "$1"; }

# systemd refuses to start a unit that was started too often.
forget_starts() { systemctl reset-failed "$1" 2>/dev/null; }

give_up() {
    say "error: $*"
    say 'Nothing was changed.'
    exit 1
}

begin() {
    [ "$(id -u)" = 0 ] || give_up 'run this script as root'
    for unit in evenkeel "$program"; do
        systemctl cat "$unit.service" >/dev/null 2>&1 || give_up "systemd has no $unit.service"
    done

    install -d -m 700 "$state"
    exec 9>"$state/lock"
    flock --nonblock 9 || give_up 'another switch is running'
    [ -s "$undo_log" ] || echo '# version 1' >"$undo_log"

    # A lost SSH connection must not stop the script halfway.
    trap '' HUP PIPE
}

program_of() {
    systemctl show --property=ExecStart --value "$1" | sed -n '1s/^{ path=\([^ ]*\).*/\1/p'
}

# run_in_unit UNIT COMMAND [SETTING]
# Runs a command as the unit runs its program: with its user, its variables and its sandbox.
run_in_unit() {
    trial=/run/systemd/system/evenkeel-switch-check.service
    {
        # The trial must not start other units.
        systemctl cat "$1.service" | grep -v '^Wants='
        printf '%s\n' '[Service]' Type=oneshot ExecStartPre= ExecStart= "ExecStart=$2" ExecStartPost= \
            ExecReload= ExecStop= ExecStopPost= PIDFile= Restart=no WatchdogSec=0 \
            RuntimeDirectory= "StandardOutput=file:$state/output" StandardError=inherit "${3:-}"
    } >"$trial"
    : >"$state/output"

    systemctl daemon-reload
    systemctl start "${trial##*/}" 2>/dev/null
    status=$?

    forget_starts "${trial##*/}"
    rm "$trial"
    [ $status = 0 ] || cat "$state/output" >&2
    return $status
}

check_original() {
    binary=$(program_of "$program")
    case $program in
        nginx) run_in_unit nginx "$binary -t -c $1" ;;
        haproxy) run_in_unit haproxy "$binary -c -f $1" ;;
        caddy) run_in_unit caddy "$binary validate --adapter caddyfile --config $1" ;;
    esac
}

# A service that is stopping accepts no clients, so it may finish its old connections for only a second.
limit_stop_times() {
    for unit in "$@"; do
        mkdir -p "/run/systemd/system/$unit.service.d"
        printf '%s\n' '[Service]' TimeoutStopSec=1 >"/run/systemd/system/$unit.service.d/switch.conf"
    done
    systemctl daemon-reload
}

restore_stop_times() {
    for unit in evenkeel "$program"; do
        rm -f "/run/systemd/system/$unit.service.d/switch.conf"
    done
    systemctl daemon-reload
}

# Undoes the changes after this line of the log, the newest first.
undo_after() {
    tail -n "+$(($1 + 1))" "$undo_log" | tac >"$state/steps"
    while IFS= read -r step <&3; do
        eval "$step" || say "warning: this has failed: $step"
    done 3<"$state/steps"

    sed -i "$(($1 + 1)),\$d" "$undo_log"
    rmdir "${drop_in%/*}" /etc/systemd/system/evenkeel.service.d 2>/dev/null
    systemctl daemon-reload
}

# Evenkeel closes its ports at once, and finishes its requests while the original starts.
return_ports() {
    systemctl stop --no-block evenkeel
    for _ in 1 2 3 4 5; do
        forget_starts "$program"
        systemctl restart "$program" && return
        sleep 0.5
    done
    return 1
}

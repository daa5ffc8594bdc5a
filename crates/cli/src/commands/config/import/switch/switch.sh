# shellcheck shell=sh disable=SC2154 # The variables are set before this part.
# Switches to Evenkeel, and goes back if a step fails or a site responds differently.
#
# usage: sh THIS-FILE [--accept-differences] [EDITED-RESULT]

# The original runs with a file of its own, so that a further import does not affect it.
active_copy=${original%/*}/evenkeel-kept
drop_ins=/etc/systemd/system/evenkeel.service.d
access_drop_in=$drop_ins/paths.conf
keys_unit=/etc/systemd/system/evenkeel-keys.service
keys_list=$drop_ins/keys.list
tab=$(printf '\t')
closed='a closed connection'
untrusted=' with an untrusted certificate'
welcome_page=' with the welcome page of nginx'

on_undo() { printf '%s\n' "$*" >>"$undo_log"; }

# Saves a file that is about to be replaced.
save() {
    if [ ! -e "$1" ]; then
        on_undo "rm -f $(quote "$1")"
        return
    fi

    saved=$(mktemp "$state/${1##*/}.XXXXXX") && cp -p "$1" "$saved" &&
        on_undo "cp -p --remove-destination $(quote "$saved") $(quote "$1")"
}

set_enabled() {
    if systemctl is-enabled --quiet "$2"; then before=enable; else before=disable; fi
    [ "$before" != "$1" ] || return 0

    on_undo "systemctl --quiet $before $2"
    systemctl --quiet "$1" "$2"
}

fetch() {
    address=$1
    shift
    curl --disable --silent --noproxy '*' --globoff --max-time 5 --connect-to "::$address" "$@"
}

# Prints what a browser gets for this address and URL. The query of a redirect may differ each time.
ask() {
    set -- "$1" "$2" --header 'Accept: text/html' --output /dev/null --write-out '%{http_code} %{redirect_url}'
    trust=
    answer=$(fetch "$@")
    failure=$?

    if [ $failure = 60 ]; then
        trust=$untrusted
        answer=$(fetch "$@" --insecure)
        failure=$?
    fi

    case $failure:$answer in
        7:* | 28:000*) echo 'no response' ;;
        *:000*) echo "$closed" ;;
        *) answer=${answer%%\?*} && echo "${answer% }$trust" ;;
    esac
}

# Prints what a response means to a client.
meaning() {
    case $1 in
        "$closed" | 40[0345]*) echo rejected ;;
        50[234]*) echo unavailable ;;
        *) echo "${1%"$untrusted"}" ;;
    esac
}

# is_as_good BEFORE NOW
is_as_good() {
    # nginx has that page at `/` of each server without a root.
    if [ "$1" != "${1%"$welcome_page"}" ]; then
        [ "$(meaning "$2")" = rejected ] || is_as_good "${1%"$welcome_page"}" "$2"
        return
    fi

    case $(meaning "$1"):$1:$2 in
        unavailable:*:'no response') return 1 ;;
        unavailable:* | 429*) return ;;
        *:"$closed":502*) return ;;
    esac

    [ "$(meaning "$1")" = "$(meaning "$2")" ] || return
    case $1:$2 in
        *"$untrusted":* | "$closed":*) true ;;
        *"$untrusted") false ;;
    esac
}

is_limited() { [ "${1%% *}" = 429 ] || [ "${1%% *}" = 503 ]; }

# is_welcome_page ADDRESS URL RESPONSE
is_welcome_page() {
    [ "$program:${3%% *}" = nginx:200 ] &&
        fetch "$1" "$2" --insecure | head -c 200 | grep -qF '<title>Welcome to nginx!</title>'
}

# Leaves out the requests whose responses differ already.
record_responses() {
    printf %s "$requests" | while read -r address url; do
        response=$(ask "$address" "$url")
        again=$(ask "$address" "$url")

        # These requests may have reached the site's own rate limit.
        if is_limited "$response" || is_limited "$again"; then
            sleep 1 && response=$(ask "$address" "$url")
            sleep 1 && again=$(ask "$address" "$url")
        fi

        if [ "$response" != 'no response' ] && [ "$response" = "$again" ]; then
            ! is_welcome_page "$address" "$url" "$response" || response=$response$welcome_page
            printf '%s\n' "$address $url $response"
        fi
    done >"$state/responses"

    [ -z "$requests" ] || [ -s "$state/responses" ] || [ "$accepts_differences" = yes ]
}

compare_responses() {
    begun=$(date +%s)
    while read -r address url before; do
        until now=$(ask "$address" "$url") && is_as_good "$before" "$now"; do
            # If Caddy had no certificate to take over, handshakes fail until Evenkeel has ordered one.
            if [ "$program:$now" = "caddy:$closed" ]; then patience=60; else patience=3; fi

            if [ "$(date +%s)" -ge $((begun + patience)) ]; then
                say "$url: before the switch $before, now $now"
                [ "$accepts_differences" = yes ] || return 1
                break
            fi
            sleep 0.3
        done
        ! is_as_good "$before" "$now" || begun=$(date +%s)
    done <"$state/responses"
}

# The sites of an earlier trial must not replace the imported ones.
may_include_sites() {
    [ -d "${config%/*}/sites" ] || return
    [ "$had_evenkeel" = yes ] && grep -q '^include.*"sites/' "$config" && return

    ! grep -qsEv '^[[:space:]]*(#|$)' "${config%/*}"/sites/*.toml && return
    say "warning: the files in ${config%/*}/sites are not included"
    false
}

install_result() {
    # As in the package's own file, only this group may make changes through the admin API.
    mode=640
    if getent group evenkeel-admin >/dev/null && ! printf %s "$result" | grep -Eq '^(\[admin|admin\.group)'; then
        result=$(printf '%s\n%s' 'admin.group = "evenkeel-admin"' "$result")
    fi
    ! printf %s "$result" | grep -q 'group = "evenkeel-admin"' || mode=660

    if may_include_sites && ! printf %s "$result" | grep -q '^include'; then
        result=$(printf '%s\n%s' 'include = "sites/*.toml"' "$result")
    fi

    printf '%s\n' "$result" >"$state/result"
    save "$config" && install -m $mode -g evenkeel "$state/result" "$config"
}

# The workers of the original may read files through their groups, also those of later deployments.
join_original_groups() {
    [ "$program" != haproxy ] || return 0
    main=$(systemctl show --property=MainPID --value "$program")
    [ "$main" != 0 ] || return 0

    groups=$(
        for process in "$main" $(grep -ls "^PPid:${tab}$main\$" /proc/[0-9]*/status | cut -d/ -f3); do
            awk '$1 == "Uid:" && $2 == 0 { exit } /^(Gid|Groups):/ { for (i = 2; i <= NF; i++) print $i }' "/proc/$process/status"
        done 2>/dev/null | grep -vx 0 | sort -nu | xargs
    )
    setting=SupplementaryGroups=$groups
    if [ -n "$groups" ] && ! grep -qsx "$setting" "$access_drop_in"; then
        say "Giving the service the groups of $program: $groups"
        mkdir -p "$drop_ins" && printf '%s\n' '[Service]' "$setting" >>"$access_drop_in"
    fi
}

# Prints those commands of `evenkeel doctor` that match a pattern, each once.
print_remedies() {
    "$evenkeel" doctor "$config" 2>/dev/null | grep -E "^(mkdir -p '?$drop_ins'?\$|$1)" | awk '!seen[$0]++'
}

# Prints the command that gives a file its present group and mode again.
restoring_command() {
    printf '%s\n' "{ chgrp $(stat -Lc %g "$1") $(quote "$1") && chmod $(stat -Lc %a "$1") $(quote "$1"); }"
}

# Sets up the unit that gives the service each renewed key.
follow_keys() {
    print_remedies "printf .* >'?($keys_unit|$drop_ins/keys\.(conf|list))'?\$" >"$state/remedies"
    grep -q ^printf "$state/remedies" || return 0

    cat "$keys_list" >"$state/keys" 2>/dev/null
    save "$keys_unit" && save "$drop_ins/keys.conf" && save "$keys_list" && sh -e "$state/remedies" || return

    # On the way back, these paths may lead to newer files.
    grep -vxFf "$state/keys" "$keys_list" | while IFS= read -r key; do
        if [ ! -f "$key" ] || [ "$(stat -Lc %G "$key")" = evenkeel ]; then continue; fi
        on_undo "[ \"\$(stat -Lc %G $(quote "$key") 2>&1)\" != evenkeel ] || $(restoring_command "$key")"
    done
}

# A reload of Evenkeel does not start the units that it wants.
start_keys_unit() { [ ! -e "$keys_unit" ] || systemctl start "${keys_unit##*/}"; }

# Runs those commands of `evenkeel doctor` that give the service its files. One may reveal the next.
# shellcheck disable=SC2120 # `eval` sets the arguments.
grant_access() {
    save "$access_drop_in" && join_original_groups && follow_keys || return
    for _ in 1 2 3 4; do
        "$evenkeel" check "$config" >/dev/null 2>&1 && return
        print_remedies "chmod |chgrp |printf .* >>'?$access_drop_in'?\$" >"$state/remedies"

        while IFS= read -r remedy <&3; do
            case $remedy in
                chmod* | chgrp*)
                    eval "set -- $remedy"
                    on_undo "[ ! -e $(quote "$3") ] || $(restoring_command "$3")"
                    ;;
            esac
            say "Giving the service access: $remedy"
            eval "$remedy" || return
        done 3<"$state/remedies"
    done
    "$evenkeel" check "$config" >/dev/null
}

# The original may have read files as their owner.
check_private_files() {
    sed -n 's/.*root = "\(\/[^"]*\)".*/\1/p' "$config" | sort -u | while IFS= read -r root; do
        [ "$root" != /var/lib/letsencrypt ] || continue
        # The original's workers cannot read root's files either, and PHP reads its scripts itself.
        file=$(timeout 10 find "$root/" -name '.*' -prune -o ! -type l ! -perm /go=r ! -user evenkeel ! -user root ! -name '*.php' -print -quit 2>/dev/null)
        [ -n "$file" ] || continue
        say "warning: files such as $file get 403, since only their owner may read them"
        [ "$accepts_differences" = yes ] || [ "$had_evenkeel" = yes ] || exit 1
    done
}

# Prints each key that Caddy has for a public certificate, and then that certificate.
print_caddy_certificates() {
    variables=$(tr '\0' '\n' <"/proc/$(systemctl show --property=MainPID --value caddy)/environ") 2>/dev/null
    data=$(printf '%s\n' "$variables" | sed -n 's/^XDG_DATA_HOME=//p')
    [ -n "$data" ] || data=$(printf '%s\n' "$variables" | sed -n 's/^HOME=//p')/.local/share

    for key in "$data"/caddy/certificates/*/*/*.key; do
        case ${key#"$data"/caddy/certificates/} in
            local/* | *staging*/*/*) ;;
            *) [ ! -f "$key" ] || awk 1 "$key" "${key%.key}.crt" ;;
        esac
    done
}

# The service writes them itself, since it owns its state folder.
import_certificates() {
    [ "$program:$had_original" = caddy:yes ] || return 0
    print_caddy_certificates >"$state/certificates"

    if [ -s "$state/certificates" ]; then
        run_in_unit evenkeel "$evenkeel certificate import --config $config" "StandardInput=file:$state/certificates" &&
            cat "$state/output" >&2
    fi
    rm "$state/certificates"
}

install_copy() {
    owner=$(systemctl show --property=User --value "$program")
    save "$active_copy" && install -m 600 -o "${owner:-root}" "$copy" "$active_copy"
}

print_drop_in() {
    binary=$(program_of "$program")
    echo '[Service]'
    case $program in
        nginx)
            printf '%s\n' ExecStartPre= "ExecStartPre=$binary -t -q -c $active_copy" \
                ExecStart= "ExecStart=$binary -c $active_copy" \
                ExecReload= "ExecReload=$binary -c $active_copy -s reload"
            ;;
        haproxy)
            echo "Environment=CONFIG=$active_copy"
            # Debian's unit reloads with /bin/kill, which a minimal system lacks.
            [ -x /bin/kill ] || printf '%s\n' ExecReload= "ExecReload=$binary -Ws -f \$CONFIG -c -q \$EXTRAOPTS" \
                "ExecReload=/bin/sh -c 'kill -USR2 \${MAINPID}'"
            ;;
        caddy)
            printf '%s\n' ExecStart= "ExecStart=$binary run --adapter caddyfile --config $active_copy" \
                ExecReload= "ExecReload=$binary reload --force --adapter caddyfile --config $active_copy"
            ;;
    esac
}

change_units() {
    if [ -n "$copy" ]; then
        print_drop_in >"$state/drop-in"
        cmp -s "$state/drop-in" "$drop_in" || original_action=restart
        save "$drop_in" && install -D -m 644 "$state/drop-in" "$drop_in" && set_enabled enable "$program" || return
    else
        set_enabled disable "$program" || return
    fi

    [ "$access_before" = "$(cat "$access_drop_in" 2>/dev/null)" ] || evenkeel_action=restart
    set_enabled enable evenkeel || return

    # In the last switch, nothing waits for the original, so it may take its time to finish its downloads.
    if [ -z "$copy" ] && [ "$had_evenkeel" = yes ]; then
        limit_stop_times evenkeel
    else
        limit_stop_times evenkeel "$program"
    fi
}

# Some changes need a restart, and some units cannot be reloaded.
apply() {
    forget_starts "$2"
    systemctl "$1" "$2" || { [ "$1" = reload-or-restart ] && systemctl restart "$2"; }
}

# Prints the ports on which the original listens, in this format for awk's printf.
print_original_ports() {
    ss --no-header --listening --tcp --udp --numeric --processes |
        awk -v owner="(\"$program\"," -v format="$1" 'index($0, owner) { sub(/.*:/, "", $5); printf format "\n", $5 }'
}

needs_kept_port() { print_original_ports ':%s"' | grep -qFf - "$config"; }

# A port of the original becomes free, and a restart may gain a permission.
print_unusable_address() {
    print_original_ports ':%s:' >"$state/ports"
    "$evenkeel" plan "$config" 2>&1 | grep '^error: cannot listen on' | grep -vF -e denied -f "$state/ports" >&2
}

switch_services() {
    has_switched=yes
    if [ -n "$copy" ]; then
        apply "$original_action" "$program" || return
    elif [ "$had_evenkeel" = no ] || needs_kept_port; then
        systemctl stop "$program"
    fi

    # That unit must stop before the modes of files are restored, or it would change them again.
    [ ! -e "$keys_unit" ] || on_undo "systemctl stop ${keys_unit##*/}"
    start_keys_unit || return
    apply "$evenkeel_action" evenkeel || return
    [ -n "$copy" ] || systemctl stop "$program" || return

    # A unit counts as failed if its stop has cut connections.
    forget_starts "$program"
    true
}

restore_services() {
    [ "$had_evenkeel" = no ] || start_keys_unit
    if [ "$had_evenkeel" = no ]; then
        return_ports && systemctl stop evenkeel
    elif [ "$had_original" = yes ]; then
        # Without one of its ports, HAProxy reports a successful reload, and pauses its frontends.
        if [ "$program" = haproxy ] && [ -n "$copy" ]; then systemctl reload evenkeel 2>/dev/null; fi
        apply "$original_action" "$program" && apply "$evenkeel_action" evenkeel && return

        # Evenkeel may have taken a port that the original needs.
        apply "$evenkeel_action" evenkeel && apply "$original_action" "$program"
    else
        apply "$evenkeel_action" evenkeel && systemctl stop "$program"
    fi
}

check_challenges() {
    printf %s "$challenges" | while read -r address url folder; do
        path=.well-known/acme-challenge/evenkeel-switch
        install -d -m 755 "$folder/.well-known" "$folder/${path%/*}"
        echo switched | install -m 644 /dev/stdin "$folder/$path"

        answer=$(fetch "$address" --retry 2 "$url/$path")
        rm "$folder/$path"
        if [ "$answer" != switched ]; then
            say "$url does not serve the challenges in $folder"
            exit 1
        fi
    done
}

# Prints the command that sets a name to a value in a file of certbot. An empty value removes the name.
setting_command() {
    edit="-e $(quote "/^$1 *=/d")"
    [ -z "$2" ] || edit="$edit -e $(quote "/^\[renewalparams\]/a $1 = $2")"
    printf '%s\n' "[ ! -e $(quote "$3") ] || sed -i $edit $(quote "$3")"
}

change_renewals() {
    printf %s "$renewals" | while IFS=$tab read -r name value file; do
        # `read` joins the tabs around an empty value.
        [ -n "$file" ] || { file=$value value=; }
        on_undo "$(setting_command "$name" "$(sed -n "s/^$name *= *//p" "$file")" "$file")"
        eval "$(setting_command "$name" "$value" "$file")" || exit
    done
}

# Without its installer, certbot would not reload an nginx that has kept some servers.
install_renewal_hooks() {
    [ "$program" = nginx ] && [ -n "$copy" ] || return 0

    { echo /etc/letsencrypt && printf %s "$renewals" | cut -f3 | sed 's|/renewal/[^/]*$||'; } | sort -u |
        while IFS= read -r folder; do
            hook=$folder/renewal-hooks/deploy/evenkeel-kept
            if [ ! -d "$folder/renewal" ] || [ -e "$hook" ]; then continue; fi

            printf '%s\n' '#!/bin/sh' 'exec systemctl try-reload-or-restart nginx' >"$state/hook"
            save "$hook" && install -D -m 755 "$state/hook" "$hook" || exit
        done
}

fail() {
    trap '' INT TERM
    say "error: $*"
    undo_after "$first_line"

    if [ "$has_switched" = no ]; then
        say 'Nothing was changed.'
    elif restore_services; then
        say 'The switch was undone.'
        [ "$had_original" = yes ] || say "$program was stopped before the switch; if you need it, run: systemctl start $program"
        if [ -n "$copy" ] && grep -qsF "$copy" "$drop_in" && ! compare_responses; then
            say "However, $program reads $copy, whose ports the import has moved."
            say "Repeat the switch with --accept-differences, or go back with: sh $(quote "$copy.back.sh")"
        fi
    else
        say "The files are restored, but a service does not start; see: journalctl -u $program -u evenkeel"
    fi

    restore_stop_times
    exit 1
}

imported=$result
accepts_differences=no
is_edited=no
for argument in "$@"; do
    case $argument in
        --accept-differences) accepts_differences=yes ;;
        -*) give_up "usage: sh $(quote "$0") [--accept-differences] [EDITED-RESULT]" ;;
        *)
            result=$(cat "$argument") || give_up "cannot read $argument"
            is_edited=yes
            ;;
    esac
done

begin
command -v curl >/dev/null || give_up 'the comparison needs curl'
evenkeel=$(program_of evenkeel)
first_line=$(wc -l <"$undo_log")
access_before=$(cat "$access_drop_in" 2>/dev/null)
has_switched=no

if is_active "$program"; then had_original=yes; else had_original=no; fi
if is_active evenkeel; then had_evenkeel=yes; else had_evenkeel=no; fi
case $had_evenkeel:$had_original:$accepts_differences in
    yes:*) evenkeel_action=reload-or-restart original_action=reload-or-restart ;;
    no:no:no) give_up "$program is not running, so there is nothing to compare with; to switch anyway, add --accept-differences" ;;
    *) evenkeel_action=start original_action=restart ;;
esac

if [ "$had_evenkeel" = yes ] && [ "$first_line" = 1 ] && [ ! -e "$drop_in" ]; then
    give_up "Evenkeel is running with a configuration of its own, which this script would replace"
fi

if [ "$is_edited" = no ] && [ -e "$installed" ] && ! cmp -s "$installed" "$config"; then
    diff -u "$installed" "$config" >&2
    give_up "these changes to $config would be lost; add them to the result of the import, and name that file as an argument"
fi

# A switch with release 0.8.0 has left no record to compare with.
replaced=
if [ "$had_evenkeel" = yes ] && [ ! -e "$installed" ]; then
    replaced=$config.replaced
    cp -p "$config" "$replaced"
fi

trap 'fail "the script was interrupted"' INT TERM

say 'Checking both configurations.'
install_result || fail "cannot write $config for the user evenkeel"
grant_access || fail 'Evenkeel cannot use its configuration'
run_in_unit evenkeel "$evenkeel check $config" || fail 'the service of Evenkeel cannot use its configuration'

if [ -n "$copy" ]; then
    install_copy || fail "cannot write $active_copy"
    if ! check_original "$active_copy"; then
        ! grep -q 'listeners.proxy_protocol' "$state/output" || say 'A forwarded site needs Caddy 2.7 or later.'
        fail "$program rejects $copy"
    fi
fi

# A reload that fails would be followed by a restart, which cuts connections.
if [ -z "$copy" ] && [ "$had_evenkeel" = yes ] && print_unusable_address; then
    fail 'Evenkeel cannot listen on one of its addresses'
fi

check_private_files || fail 'let the group read such files, or add --accept-differences if they are private'
record_responses || fail 'no site responds, so there is nothing to compare with'
import_certificates || fail 'cannot take over the certificates of Caddy'
change_units || fail 'cannot change the units'

say 'Switching.'
switch_services || fail "a service does not start; see: journalctl -u $program -u evenkeel"
compare_responses || fail 'a site responds differently; if that is intended, add --accept-differences'
check_challenges || fail 'certbot could not renew its certificates'
change_renewals || fail 'cannot change the settings of certbot'
install_renewal_hooks || fail 'cannot add a hook for certbot'

restore_stop_times
if [ "$is_edited" = yes ]; then printf '%s\n' "$imported" >"$installed"; else cp "$config" "$installed"; fi
[ -z "$replaced" ] || say "The previous configuration is in $replaced. Copy from there what you had added to it."
say "Evenkeel has taken over, and $(wc -l <"$state/responses") requests were compared."

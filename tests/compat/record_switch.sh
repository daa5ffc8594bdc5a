#!/bin/sh
# Records the copy of `import --keep-original`, and an undo log that the functions of its script write.
#
#     tests/compat/record_switch.sh BINARY OUTPUT_FOLDER
set -eu
cd "$2"
cat >original <<'END'
events {}
http {
    server { listen 8080; sub_filter a b; return 200 shop; }
    server { listen 127.0.0.1:8081; sub_filter a b; return 200 private; }
}
END
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cp original "$work"
"$1" import nginx "$work/original" --keep-original "$work/copy" >/dev/null
sed "s|$work|/etc/nginx|g" "$work/copy" >copy

sed -n -E -e '/^(quote|on_undo)\(\)/p' -e '/^(save|set_enabled)\(\)/,/^}/p' "$work/copy.switch.sh" >"$work/functions"
. "$work/functions"
systemctl() { :; }
state=state undo_log=state/undo

mkdir -p machine/state
cd machine
echo '# version 1' >$undo_log
echo before >replaced
save replaced
save added
set_enabled disable nginx
echo after | tee replaced >added

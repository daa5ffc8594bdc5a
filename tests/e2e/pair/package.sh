# package.sh PROGRAM FOLDER, as process 1 of new namespaces. The chroot is an overlay, so this machine stays as it is.
set -eux
[ $$ = 1 ]
umask 022
root=$2/root
mount -t tmpfs none "$2"
mkdir "$root" "$2/upper" "$2/work"
mount -t overlay none -o "lowerdir=/,upperdir=$2/upper,workdir=$2/work" "$root" || exit 77
mount -t proc none "$root/proc"
mount -t tmpfs none "$root/run"
mount --rbind /dev "$root/dev"
ip link set lo up
for revision in 1 2; do
    REVISION=$revision COMPRESSION=none "$(dirname "$0")/../../../packaging/deb/build" "$1" "$root/run"
done

# As much of systemd as the package needs, following the installed unit.
mkdir -p "$root/run/systemd/system" "$root/run/bin"
cat >"$root/run/bin/systemctl" <<'END'
#!/bin/sh
unit() { sed -n "s/^$1=//p" /usr/lib/systemd/system/evenkeel.service; }
main() { curl -fs http://127.0.0.1:9900/api/v1/status | sed 's/.*"pid": *\([0-9]*\).*/\1/'; }
case $1 in
start) setpriv --reuid "$(unit User)" --regid "$(unit User)" --clear-groups --no-new-privs $(unit ExecStart) 2>>/run/journal & ;;
show) main | grep . || echo 0 ;;
stop) main | xargs -r kill ;;
is-enabled) exit 1 ;;
esac
END
printf '#!/bin/sh\ncat /run/journal\n' >"$root/run/bin/journalctl"
chmod +x "$root"/run/bin/*

exec chroot "$root" env -i PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -euxc '
    await() { tries=0; until eval "$1"; do [ $((tries += 1)) -lt 600 ]; sleep 0.1; done; }
    install() { dpkg --no-triggers --path-include="*" --install /run/evenkeel_*-$1_*.deb; }
    install 1
    systemd-analyze verify --man=no evenkeel.service
    ls /usr/share/man/man1/evenkeel-upgrade.1.gz /usr/share/bash-completion/completions/evenkeel
    systemctl start evenkeel
    await "evenkeel status"
    old=$(systemctl show)
    [ "$(stat -c %U /proc/$old)" = evenkeel ]

    as_nobody() { setpriv --reuid nobody --regid nogroup --clear-groups evenkeel "$@" 2>&1; }
    as_nobody status | grep "group evenkeel-admin"
    as_nobody target add app 127.0.0.1:1 | grep "group evenkeel-admin"
    gpasswd --add nobody evenkeel-admin
    as_nobody target add app 127.0.0.1:1
    as_nobody route add web state files.root=/var/lib/evenkeel | grep "rights of the process"
    evenkeel route add web docs files.root=/usr/share/doc

    printf "[site.localhost]\nlistener = \"web\"\nrespond.status = 204\n" >/etc/evenkeel/sites/a.toml
    evenkeel reload
    evenkeel route list web | grep localhost
    evenkeel route add web old site=localhost when.path=/old respond.status=410 --save
    grep 410 /etc/evenkeel/sites/a.toml
    evenkeel target add app 127.0.0.1:2 --save
    grep 127.0.0.1:2 /etc/evenkeel/evenkeel.toml
    grep -x "ReadWritePaths=-/etc/evenkeel" /usr/lib/systemd/system/evenkeel.service
    [ "$(stat -c %U:%a /etc/evenkeel)" = root:755 ]
    rm /etc/evenkeel/sites/a.toml

    echo "# mine" >>/etc/evenkeel/evenkeel.toml
    install 2
    new=$(systemctl show)
    [ $new != $old ]
    [ "$(readlink /proc/$new/exe)" = /usr/bin/evenkeel ]
    grep mine /etc/evenkeel/evenkeel.toml

    echo "grop = 1" >>/etc/evenkeel/evenkeel.toml
    install 2 >/run/refused 2>&1
    grep "unknown key.*grop" /run/refused
    grep "old version of Evenkeel goes on" /run/refused
    [ "$(systemctl show)" = $new ]

    # Only the new process can notice that the machine lacks this folder.
    sed -i /grop/d /etc/evenkeel/evenkeel.toml
    printf "[listener.a]\nbind = \"unix:/run/evenkeel/no/a\"\nprotocol = \"http\"\npool = \"app\"\n" >/etc/evenkeel/sites/a.toml
    install 2 2>&1 | grep "keeps serving.*/no/a"
    rm /etc/evenkeel/sites/a.toml
    [ "$(systemctl show)" = $new ]

    files=$(dpkg --listfiles evenkeel | grep evenkeel)
    dpkg --no-triggers --remove evenkeel
    await "[ ! -e /proc/$new/exe ]"
    install 2 | grep "systemctl enable --now evenkeel"

    dpkg --no-triggers --purge evenkeel
    for file in $files; do [ ! -e $file ]; done
'

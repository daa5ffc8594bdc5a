# shellcheck shell=sh disable=SC2154 # The variables are set before this part.
# Returns the ports to the original with its own files, and undoes what the switches have changed.

begin
if is_active "$program" && ! is_active evenkeel && [ ! -e "$drop_in" ] && [ "$(wc -l <"$undo_log")" = 1 ]; then
    say "There is no switch to undo."
    exit
fi
check_original "$original" || give_up "$program rejects $original"

trap '' INT TERM

# After a failed attempt, the file is already that from before the switch.
if [ -e "$config" ] && { is_active evenkeel || [ "$(wc -l <"$undo_log")" != 1 ]; }; then
    cp -p --backup=numbered "$config" "$config.last"
fi

undo_after 1
rm -f "$drop_in" "$installed"
systemctl --quiet disable evenkeel
systemctl --quiet enable "$program"

limit_stop_times "$program"
return_ports
status=$?
restore_stop_times

if [ $status != 0 ]; then
    say "error: $program does not start; see: journalctl -u $program"
    say "To return to Evenkeel, run the script that switches with: --accept-differences $config.last"
    [ ! -e "$config.last.~1~" ] || say "Check that file first. Its earlier versions are $config.last.~NUMBER~."
    exit 1
fi

say "$program serves $original again. Waiting for Evenkeel's last connections."
systemctl stop evenkeel
say "Evenkeel has stopped. Its last configuration is in $config.last."

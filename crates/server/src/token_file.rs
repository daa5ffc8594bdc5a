//! Reads the token of an agent again and again, whether or not the configuration is watched: short-lived ones are replaced
//! every few minutes. Looking is simpler than being notified, takes none of a user's few inotify instances, and works on any
//! file system.

use std::path::{Path, PathBuf};
use std::rc::Weak;
use std::time::Duration;

use evenkeel_agent::Remote;
use evenkeel_config::limits::MAX_SECRET_BYTES;
use evenkeel_net::rt;

use crate::notice::aside;
use crate::source::read_regular;
use crate::tell::Teller;

/// How often the file is read.
const LOOK: Duration = Duration::from_secs(1);

/// Gives `remote` the token in this file for as long as any tunnel uses it. While there is none, it keeps its last one.
pub(crate) async fn follow(path: PathBuf, remote: Weak<Remote>, teller: Teller) {
    let mut failures = 0_u32;
    loop {
        let file = path.clone();
        let found = aside(move || read(&file)).await;
        let Some(alive) = remote.upgrade() else { return };
        match found {
            Some(Ok(token)) => {
                alive.token.replace(token);
                failures = 0;
            }
            Some(Err(cause)) => {
                failures = failures.saturating_add(1);
                // The first time, it may just have been in the middle of being written.
                if failures == 2 {
                    teller.error(&format!(
                        "cannot read the token in {}: {cause}; the last one is used",
                        path.display()
                    ));
                }
            }
            None => {}
        }
        drop(alive);
        rt::sleep(LOOK).await;
    }
}

fn read(path: &Path) -> Result<String, String> {
    let text = read_regular(path, MAX_SECRET_BYTES)?;
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("it is empty, or has characters that are not allowed in an HTTP header".to_owned());
    }
    Ok(token.to_owned())
}

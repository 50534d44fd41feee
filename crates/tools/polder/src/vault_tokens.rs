//! Renews the Vault tokens of a command's master keys while it runs, as nodes do.

use remote::master_key::{self, TokenLease};
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The token in a file may be replaced by one that expires sooner.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// The longest pause after a failure, since the token may be running out.
const RETRY_PAUSE: Duration = Duration::from_secs(15);

/// Starts a thread for each key in Vault, which lasts as long as the process.
pub fn keep_renewed<'a>(master_keys: impl IntoIterator<Item = &'a str>) {
    for url in master_keys.into_iter().filter(|url| master_key::is_in_vault(url)).map(str::to_owned) {
        std::thread::spawn(move || renew(&url));
    }
}

fn renew(url: &str) -> ! {
    let (mut pause, mut has_warned) = (PAUSE_MAX, false);
    loop {
        match master_key::renew_token(url) {
            Ok(lease) => {
                let warning = lease.and_then(TokenLease::expiry_warning);
                warning.iter().filter(|_| !has_warned).for_each(|warning| eprintln!("warning: {warning}"));
                has_warned = warning.is_some();
                pause = lease.map_or(PAUSE_MAX, |lease| (lease.left / 3).clamp(PAUSE_MIN, PAUSE_MAX));
            }
            // A policy may forbid the lookup. Whether the token works shows when the key is used.
            Err(_) => pause = pause.min(RETRY_PAUSE),
        }
        std::thread::sleep(pause);
    }
}

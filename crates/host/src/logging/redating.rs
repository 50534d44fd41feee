//! Keeps events out of the future, where they would stay the newest of every list.

use api::Event;
use serde_json::Value;
use stdx::WallMs;

/// The field with the original time of an event that was moved.
const LOGGED: &str = "logged_ms";
/// An event that is less far ahead, in milliseconds, is left alone.
const AHEAD_MS_MAX: u64 = 1_000;

/// Dates an event after the time has stepped. A step back may itself be the mistake, so a step over the original time undoes the change.
pub(super) fn redate(event: &mut Event, from: WallMs, to: WallMs) {
    let logged_ms = event.fields.get(LOGGED).and_then(Value::as_u64).unwrap_or(event.time_ms);
    if event.time_ms > to.0 + AHEAD_MS_MAX {
        event.time_ms = event.time_ms.saturating_sub(from.0.saturating_sub(to.0)).min(to.0);
        event.fields.insert(LOGGED.to_owned(), logged_ms.into());
    } else if (from.0..=to.0).contains(&logged_ms) {
        event.time_ms = logged_ms;
        event.fields.remove(LOGGED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time of an event after some steps, and whether it is marked. Times are in seconds.
    fn after(logged: u64, steps: &[(u64, u64)]) -> (u64, bool) {
        let ((kind, message, fields), severity) = (Default::default(), api::EventSeverity::Info);
        let mut event = Event { time_ms: logged * 1000, node: 1, seq: 1, severity, kind, message, fields };
        steps.iter().for_each(|(from, to)| redate(&mut event, WallMs(from * 1000), WallMs(to * 1000)));
        (event.time_ms / 1000, event.fields.contains_key(LOGGED))
    }

    #[test]
    fn only_events_in_the_future_move() {
        assert_eq!(after(90, &[(100, 900), (910, 110)]), (90, false));
        assert_eq!(after(905, &[(910, 110)]), (105, true));
        assert_eq!(after(905, &[(910, 110), (2_000, 2_000)]), (105, true), "a later restart changes nothing");
        assert_eq!(after(905, &[(110, 110)]), (110, true), "the clock was corrected while the node was down");
        assert_eq!(after(905, &[(910, 110), (120, 920)]), (905, false), "the step back was the mistake");
    }
}

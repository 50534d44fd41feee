//! Tells a site's evaluator how far its time is confirmed, and when it has stepped forward. A [rewind](super::rewind) logs its own step.

use super::{Context, Proposer};
use stdx::Mono;
use storage::EngineError;

/// A smaller gain on the monotonic clock is no step, in milliseconds.
const STEP_MS_MIN: u64 = 2_000;

/// A leader's last reading of its shard's time.
#[derive(Debug, Default)]
pub struct SiteClock(Option<(Mono, u64)>);

impl SiteClock {
    /// Returns whether the time has stepped. The leader must be evaluating.
    pub fn review<R: Clone>(
        &mut self,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, EngineError> {
        let (now_ms, may_lack_step) = (cx.time_ms(), proposer.overlay.may_lack_clock_step());
        if self.0 == Some((cx.now, now_ms)) && !may_lack_step {
            return Ok(false);
        }
        proposer.overlay.site_time = cx.handle().time.site_time(cx.now, now_ms);
        let expected = self.0.replace((cx.now, now_ms)).map(|(at, ms)| ms + cx.now.since(at).as_millis() as u64);
        let from_ms = expected.filter(|expected_ms| now_ms >= expected_ms + STEP_MS_MIN).unwrap_or(now_ms);
        if from_ms == now_ms && !may_lack_step {
            return Ok(false);
        }
        let env = cx.env();
        proposer.build(cx, |builder, on| builder.note_clock_step(on, env, (from_ms, now_ms)))?;
        proposer.drop_empty_entry();
        Ok(true)
    }
}

// Repeats a request while its result is on the screen.

/**
 * Runs `work` now and `intervalMs` after each run, but not while the tab is hidden.
 * @param {() => Promise<void>} work It must not throw.
 * @param {number} intervalMs
 * @param {AbortSignal} signal Ends the polling.
 * @returns {() => Promise<void>} Runs it again at once, after the run in progress.
 */
export function poll(work, intervalMs, signal) {
  let timer = 0;
  let latest = Promise.resolve();
  const run = () =>
    (latest = latest.then(async () => {
      clearTimeout(timer);
      if (signal.aborted) return;
      await work();
      if (Number.isFinite(intervalMs)) timer = setTimeout(() => document.hidden || run(), intervalMs);
    }));
  const resume = () => document.hidden || !Number.isFinite(intervalMs) || run();
  document.addEventListener("visibilitychange", resume, { signal });
  run();
  return run;
}

//! Divides a limit among nodes. Every node computes the same division from the same reports, and takes its own part.

use crate::report::Demand;

/// A node that is not throttled claims this multiple of its use, so that its load can grow before the next division.
const HEADROOM: f64 = 1.1;
/// Every node claims this part of an equal share, so that its first requests need not wait for a division.
const IDLE_PART: f64 = 0.02;

/// The share of `own` in `limit`, by max-min fairness. It is above zero, and the shares of all nodes add up to `limit`.
pub(crate) fn share(limit: f64, own: Demand, others: &[Demand]) -> f64 {
    let all = || others.iter().chain([&own]);
    let nodes = all().count() as f64;
    let claim = |demand: &Demand| match demand.is_throttled {
        true => f64::INFINITY,
        false => HEADROOM * demand.used + IDLE_PART * limit / nodes,
    };
    let mut claims: Vec<f64> = all().map(claim).collect();
    claims.sort_by(f64::total_cmp);
    let (mut left, mut unserved) = (limit, nodes);
    for smallest in claims {
        if smallest * unserved >= left {
            return claim(&own).min(left / unserved);
        }
        (left, unserved) = (left - smallest, unserved - 1.0);
    }
    // All claims are met. Half of the rest follows the load, and half waits for load that moves to another node.
    claim(&own) + left * (0.5 * claim(&own) / (limit - left) + 0.5 / nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const THROTTLED: Demand = Demand { used: 1.0, is_throttled: true };

    fn using(used: f64) -> Demand {
        Demand { used, is_throttled: false }
    }

    fn shares(demands: &[Demand]) -> Vec<f64> {
        let others = |at: usize| [&demands[..at], &demands[at + 1..]].concat();
        (0..demands.len()).map(|at| share(900.0, demands[at], &others(at))).collect()
    }

    #[test]
    fn shares_add_up_to_the_limit() {
        let choices = [using(0.0), using(50.0), using(400.0), using(5000.0), THROTTLED];
        for number in 0..125 {
            let shares = shares(&[choices[number % 5], choices[number / 5 % 5], choices[number / 25]]);
            assert!((shares.iter().sum::<f64>() - 900.0).abs() < 1e-6, "{shares:?}");
            assert!(shares.iter().all(|share| *share > 0.0), "{shares:?}");
        }
    }

    #[test]
    fn throttled_nodes_divide_what_the_others_leave() {
        let rounded = |demands: &[Demand]| shares(demands).iter().map(|share| share.round() as u64).collect::<Vec<_>>();
        assert_eq!(rounded(&[THROTTLED, using(0.0), using(0.0)]), [888, 6, 6]);
        assert_eq!(rounded(&[THROTTLED, THROTTLED, using(100.0)]), [392, 392, 116]);
        assert_eq!(rounded(&[using(0.0)]), [900]);
    }
}

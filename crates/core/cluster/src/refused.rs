//! A refusal on the wire: from the leader that refused an admin command to its sender, and from there to a joining node.

use crate::admin_command::Refusal;

/// The prefix of a refusal that depends on the cluster's current state.
const RETRYABLE: &str = "ERR ";
/// The prefix of a refusal that no change of the cluster lifts. Earlier releases begin these with `ERR` too.
const FINAL: &str = "REFUSED ";

/// Why an admin command, a peer connection or a join is refused. Worded for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    /// Whether a retry is futile until the node is started differently.
    pub is_final: bool,
    /// What is wrong, and what to do.
    pub why: String,
}

impl Refused {
    /// A refusal that may be retried.
    #[must_use]
    pub fn retryable(why: impl ToString) -> Refused {
        Refused { is_final: false, why: why.to_string() }
    }

    /// The error reply to an admin command.
    #[must_use]
    pub fn line(&self) -> String {
        let code = if self.is_final { FINAL } else { RETRYABLE };
        format!("{code}{}", self.why)
    }

    /// Parses the error reply to an admin command.
    #[must_use]
    pub fn of_line(line: &str) -> Refused {
        match line.strip_prefix(FINAL) {
            Some(why) => Refused { is_final: true, why: why.to_owned() },
            None => Refused::retryable(line.strip_prefix(RETRYABLE).unwrap_or(line)),
        }
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Refused {
        Refused { is_final: refusal.is_final(), why: refusal.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_command::{AdminCommand, carry_out};
    use crate::map::ClusterMap;
    use crate::testing::{map, node};
    use stdx::WallMs;

    /// The asked node's map may be behind the leader's, and refuse the same node for another reason.
    #[test]
    fn the_leader_says_whether_a_refusal_lasts() {
        let open = map(&["", "", ""]);
        let closed = open.after(&AdminCommand::Admission { by_token: true }).unwrap().unwrap();
        let refused = |map: &ClusterMap, number: u64| {
            let order = AdminCommand::Admit { node: 4, record: node(number, "") };
            carry_out(Some(&map.to_json()), None, &order, WallMs(1)).map_err(|line| Refused::of_line(&line))
        };
        let taken = Refused { is_final: false, why: "n3:1 is an address of node 3".to_owned() };
        assert_eq!(refused(&open, 3), Err(taken));
        let closed = refused(&closed, 4).unwrap_err();
        assert!(closed.is_final && closed.why.starts_with("node 4 is new, and needs a token"), "{closed:?}");
        assert!(refused(&open, 4).unwrap().is_some());
        assert_eq!(Refused::of_line("of another kind"), Refused::retryable("of another kind"));
    }
}

//! A refusal on its way: from the leader that refused an order to whoever asked for it, and from there to a node that is not let in.

use crate::admin_command::Refusal;

/// Begins the answer to an order that is refused as the cluster is at present.
const FOR_NOW: &str = "ERR ";
/// The same for one that would be refused again, whatever the cluster does meanwhile. Earlier versions begin these with `ERR`, too.
const FOR_GOOD: &str = "REFUSED ";

/// Why an order is refused, or a node is not spoken with or not let in. Written for whoever runs it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    /// Whether asking again is in vain, as long as nobody changes how the node is started.
    pub is_final: bool,
    /// What is wrong, and what to do.
    pub why: String,
}

impl Refused {
    /// One that may not last.
    #[must_use]
    pub fn for_now(why: impl ToString) -> Refused {
        Refused { is_final: false, why: why.to_string() }
    }

    /// The line that answers an order.
    #[must_use]
    pub fn line(&self) -> String {
        let code = if self.is_final { FOR_GOOD } else { FOR_NOW };
        format!("{code}{}", self.why)
    }

    /// Reads the line that answered an order.
    #[must_use]
    pub fn of_line(line: &str) -> Refused {
        match line.strip_prefix(FOR_GOOD) {
            Some(why) => Refused { is_final: true, why: why.to_owned() },
            None => Refused::for_now(line.strip_prefix(FOR_NOW).unwrap_or(line)),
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

    /// The map of whoever is asked may be behind the leader's, and refuse the same node for another reason.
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
        assert_eq!(Refused::of_line("of another kind"), Refused::for_now("of another kind"));
    }
}

//! Requests for admin commands and other control messages, which run as the node itself.

use crate::context::Gateway;
use cluster::{Control, Principal, Request, Work};
use command::SessionId;
use stdx::ShardId;

impl Gateway {
    /// Builds a request from the node itself to the leader of a shard.
    #[must_use]
    pub fn own_request(&self, shard: ShardId, work: Work) -> Request {
        Request::new(shard, SessionId { node: self.node, client: 0 }, Principal::Node, work, self.request_timeout_ms)
    }

    /// Wraps a control message in a request to the leader of a shard.
    #[must_use]
    pub fn control(&self, shard: ShardId, control: Control) -> Request {
        self.own_request(shard, Work::Control(control))
    }
}

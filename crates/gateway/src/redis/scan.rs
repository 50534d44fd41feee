//! `SCAN` in a `single` namespace of several shards. A call whose cursor is at the start of a shard asks the following shards at the same
//! time, and joins their pages until it has `COUNT` keys. So a small database is one page, and a large one costs one such call for each shard.

use cluster::NamespaceId;
use command::{Command, Reply, integer};
use node::{RouteTable, ShardHandle};

/// Redis' default for `COUNT`.
const COUNT_DEFAULT: usize = 10;
/// The following shards together examine at most so many keys for one call, because their pages may be dropped.
const KEYS_AHEAD_MAX: usize = 131_072;

/// How the pages of consecutive shards become one.
#[derive(Debug)]
pub struct Pages {
    count: usize,
    /// The cursor at which each shard but the first was asked.
    starts: Vec<u64>,
}

/// The command for each shard to ask; `None` if one shard answers. Shards from the first one without a leader on are left to later calls.
pub(crate) fn plan<'a>(
    command: &Command,
    namespace: NamespaceId,
    table: &'a RouteTable,
) -> Option<(Vec<(&'a ShardHandle, Command)>, Pages)> {
    let cursor = u64::try_from(integer(&command.args[1])?).ok()?;
    let count = match command.args[2..].as_chunks().0.iter().rfind(|[name, _]| name.eq_ignore_ascii_case(b"count")) {
        Some([_, count]) => usize::try_from(integer(count)?).ok()?,
        None => COUNT_DEFAULT,
    };
    let shards = table.shards_of(namespace).map(|shard| (&**shard, u64::from(shard.slots().start) << 32));
    let mut shards = shards.skip_while(|(_, start)| *start != cursor);
    let (first, _) = shards.next()?;
    let later = Vec::from_iter(shards.take_while(|(shard, _)| shard.leader().is_some()));
    let later_count = count.min(KEYS_AHEAD_MAX.checked_div(later.len())?);
    let mut commands = vec![(first, command.clone())];
    for (shard, start) in &later {
        let mut command = command.clone();
        command.args[1] = start.to_string().into();
        command.args = command.args.iter().cloned().chain(["COUNT".into(), later_count.to_string().into()]).collect();
        commands.push((*shard, command));
    }
    Some((commands, Pages { count, starts: later.into_iter().map(|(_, start)| start).collect() }))
}

impl Pages {
    /// Only the first shard's failure is the reply. A later one's ends the page, and the next call meets it.
    pub(super) fn join(self, replies: Vec<Reply>) -> Reply {
        let mut replies = replies.into_iter();
        let (mut cursor, mut keys) = match page(replies.next().unwrap_or(Reply::Null)) {
            Ok(first) => first,
            Err(failure) => return failure,
        };
        for (start, reply) in self.starts.into_iter().zip(replies) {
            let continues = cursor == Reply::Bulk(start.to_string().into());
            let fits = |(_, more): &(Reply, Vec<Reply>)| keys.len() < self.count || more.is_empty();
            let Some((next, more)) = page(reply).ok().filter(|page| continues && fits(page)) else { break };
            cursor = next;
            keys.extend(more);
        }
        Reply::Array(vec![cursor, Reply::Array(keys)])
    }
}

/// The cursor and the keys of a reply that is a page.
fn page(reply: Reply) -> Result<(Reply, Vec<Reply>), Reply> {
    let Reply::Array(parts) = reply else { return Err(reply) };
    match <[Reply; 2]>::try_from(parts) {
        Ok([cursor, Reply::Array(keys)]) => Ok((cursor, keys)),
        Ok(parts) => Err(Reply::Array(parts.into())),
        Err(parts) => Err(Reply::Array(parts)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use command::Fault;

    fn found(cursor: u64, keys: usize) -> Reply {
        Reply::Array(vec![Reply::Bulk(cursor.to_string().into()), Reply::Array(vec![Reply::bulk(b"key"); keys])])
    }

    #[test]
    fn pages_are_joined_while_they_adjoin_and_lack_keys() {
        let join = |replies: [Reply; 3]| Pages { count: 10, starts: vec![100, 200] }.join(replies.into());
        assert_eq!(join([found(100, 0), found(200, 10), found(0, 0)]), found(0, 10));
        assert_eq!(join([found(100, 4), found(200, 7), found(0, 1)]), found(200, 11));
        assert_eq!(join([found(100, 0), found(150, 1), found(0, 1)]), found(150, 1));
        assert_eq!(join([found(100, 1), Fault::NoLeader.into(), found(0, 1)]), found(100, 1));
        assert_eq!(join([Fault::NoLeader.into(), found(200, 1), found(0, 1)]), Fault::NoLeader.into());
    }
}

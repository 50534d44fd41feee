//! Who may do what in a coordination keyspace, whoever leads and however far the log lags behind.

use crate::support::etcd::b;
use crate::support::{Pace, Shard};
use command::{Auth, Coordinate, Reply, Right};
use etcd::Error;
use etcd::authpb::{Permission, permission::Type};
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::*;
use prost::Message;
use state::Layout;
use std::collections::BTreeMap;

const SECRET: [u8; 32] = [7; 32];

/// A keyspace, and the tokens of those who logged in.
struct Space {
    shard: Shard,
    tokens: BTreeMap<String, String>,
}

impl Space {
    /// One with the user `root`, not guarded yet.
    fn new(seed: u64) -> Space {
        let pace = Pace { group: 1 + seed as usize % 4, lag: seed as usize % 3 };
        let mut space = Space { shard: Shard::new(Layout::Colocated, pace, seed), tokens: BTreeMap::new() };
        space.add_user("root", &["root"]);
        space
    }

    /// As `who` asks it, or as nobody if that is empty.
    fn ask(&mut self, who: &str, work: Coordinate) -> Result<bytes::Bytes, String> {
        let work = match self.tokens.get(who) {
            Some(token) => Coordinate::As { caller: command::Caller::Token(b(token)), work: Box::new(work) },
            None => work,
        };
        match self.shard.coordinate(&work) {
            Reply::Bulk(answer) => Ok(answer),
            Reply::Error(text) => Err(text.to_string()),
            other => panic!("{other:?}"),
        }
    }

    fn manage(&mut self, request: Auth) -> Result<bytes::Bytes, String> {
        self.ask("root", Coordinate::Auth(request))
    }

    fn add_user(&mut self, name: &str, roles: &[&str]) {
        let name = name.to_owned();
        self.manage(Auth::UserAdd { name: name.clone(), hash: Some("hash".to_owned()) }).unwrap();
        for role in roles {
            self.manage(Auth::UserGrantRole { name: name.clone(), role: (*role).to_owned() }).unwrap();
        }
    }

    fn permit(&mut self, role: &str, what: Type, key: &str, end: &str) {
        // It may be there.
        let _ = self.manage(Auth::RoleAdd(role.to_owned()));
        let permission = Permission { perm_type: what as i32, key: b(key), range_end: b(end) };
        self.manage(Auth::RoleGrantPermission { role: role.to_owned(), permission }).unwrap();
    }

    fn enable(&mut self) {
        self.ask("", Coordinate::Auth(Auth::Enable { secret: SECRET.to_vec().into() })).unwrap();
        self.log_in("root");
    }

    fn log_in(&mut self, name: &str) {
        let login = Auth::Login { name: name.to_owned(), hash: "hash".to_owned(), issued_s: 1 };
        let answer = self.ask("", Coordinate::Auth(login)).unwrap();
        let token = AuthenticateResponse::decode(answer).unwrap().token;
        self.tokens.insert(name.to_owned(), token);
    }

    /// Asks, and expects to be refused with an error, or not to be.
    fn check(&mut self, who: &str, work: &Coordinate, refusal: Option<Error>) {
        let refused = self.ask(who, work.clone()).err();
        assert_eq!(refused.as_deref(), refusal.map(Error::text), "{who:?}: {work:?}");
    }
}

fn get(key: &str, end: &str) -> Coordinate {
    let request = RangeRequest { key: b(key), range_end: b(end), ..Default::default() };
    Coordinate::Range { request, page_bytes: 0 }
}

fn put(key: &str, lease: i64, prev_kv: bool) -> PutRequest {
    PutRequest { key: b(key), value: b("v"), lease, prev_kv, ..Default::default() }
}

fn delete(key: &str, end: &str, prev_kv: bool) -> DeleteRangeRequest {
    DeleteRangeRequest { key: b(key), range_end: b(end), prev_kv }
}

fn txn(compare: &[&str], success: Vec<Request>, failure: Vec<Request>) -> TxnRequest {
    let ops = |all: Vec<Request>| all.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest {
        compare: compare.iter().map(|key| Compare { key: b(key), ..Default::default() }).collect(),
        success: ops(success),
        failure: ops(failure),
    }
}

/// A keyspace in which `ann` may read `r`… and write `w`…, both under `b`; one lease holds `b1`, another one `x`, too.
fn guarded(seed: u64) -> Space {
    let mut space = Space::new(seed);
    space.permit("reads", Type::Read, "r", "s");
    space.permit("writes", Type::Write, "w", "x");
    space.permit("both", Type::Readwrite, "b", "c");
    space.add_user("ann", &["reads", "writes", "both"]);
    for (id, keys) in [(1, &["b1"][..]), (2, &["b2", "x"])] {
        space.ask("", Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 60, id })).unwrap();
        keys.iter().for_each(|key| drop(space.ask("", Coordinate::Put(put(key, id, false))).unwrap()));
    }
    space.enable();
    space.log_in("ann");
    space
}

#[test]
fn a_user_may_what_the_roles_permit() {
    let range = |key, end| Request::RequestRange(RangeRequest { key: b(key), range_end: b(end), ..Default::default() });
    let puts = |key, lease, prev_kv| Request::RequestPut(put(key, lease, prev_kv));
    let inside = |request| Request::RequestTxn(txn(&[], vec![], vec![request]));
    let run = |compare: &[&str], success, failure| Coordinate::Txn(txn(compare, success, failure));
    let allowed = [
        get("r1", ""),
        get("b", "c"),
        Coordinate::Put(put("w", 0, false)),
        Coordinate::Put(put("b", 1, true)),
        Coordinate::DeleteRange(delete("w", "x", false)),
        Coordinate::DeleteRange(delete("b9", "", true)),
        run(&["r"], vec![puts("w", 0, false), range("r", "s")], vec![inside(puts("b", 1, true))]),
        Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 0 }),
        Coordinate::LeaseTimeToLive(LeaseTimeToLiveRequest { id: 1, keys: true }),
        Coordinate::LeaseTimeToLive(LeaseTimeToLiveRequest { id: 2, keys: false }),
        Coordinate::LeaseRenew(1),
        Coordinate::Auth(Auth::UserGet("ann".to_owned())),
        Coordinate::Auth(Auth::RoleGet("both".to_owned())),
        Coordinate::Auth(Auth::Check(Right::User)),
        Coordinate::Auth(Auth::Check(Right::Watch { key: b("r"), range_end: b("s") })),
        Coordinate::LeaseRevoke(LeaseRevokeRequest { id: 1 }),
    ];
    let denied = [
        get("w", ""),
        get("r", "t"),
        get("r", "\0"),
        get("\0", "\0"),
        Coordinate::Put(put("r", 0, false)),
        Coordinate::Put(put("w", 0, true)),
        Coordinate::Put(put("w", 2, false)),
        Coordinate::DeleteRange(delete("b", "d", false)),
        Coordinate::DeleteRange(delete("w", "", true)),
        run(&["w"], vec![], vec![]),
        run(&["r"], vec![range("w", "")], vec![]),
        run(&["r"], vec![], vec![range("w", "")]),
        run(&["r"], vec![inside(puts("r", 0, false))], vec![]),
        run(&["r"], vec![], vec![inside(inside(puts("b", 2, false)))]),
        run(&[], vec![Request::RequestDeleteRange(delete("w", "", true))], vec![]),
        run(&[], vec![Request::RequestTxn(txn(&["w"], vec![], vec![]))], vec![]),
        Coordinate::LeaseTimeToLive(LeaseTimeToLiveRequest { id: 2, keys: true }),
        Coordinate::LeaseRenew(2),
        Coordinate::LeaseRevoke(LeaseRevokeRequest { id: 2 }),
        Coordinate::LeaseLeases,
        Coordinate::Compact(CompactionRequest { revision: 2, physical: false }),
        Coordinate::HashKv(HashKvRequest::default()),
        Coordinate::Auth(Auth::UserGet("root".to_owned())),
        Coordinate::Auth(Auth::RoleGet("root".to_owned())),
        Coordinate::Auth(Auth::UserList),
        Coordinate::Auth(Auth::Disable),
        Coordinate::Auth(Auth::Check(Right::Root)),
        Coordinate::Auth(Auth::Check(Right::Watch { key: b("r"), range_end: b("\0") })),
    ];
    for seed in 0..6 {
        let mut space = guarded(seed);
        let before = space.shard.revision();
        for work in &denied {
            space.check("ann", work, Some(Error::PermissionDenied));
            space.check("", work, Some(Error::UserEmpty));
        }
        assert_eq!(space.shard.revision(), before, "nothing was written");
        for work in &allowed {
            space.check("", work, Some(Error::UserEmpty));
            space.check("ann", work, None);
        }
        space.add_user("new", &[]);
        space.log_in("new");
        space.check("new", &get("r1", ""), Some(Error::PermissionDenied));
        space.check("root", &get("\0", "\0"), None);
        space.shard.settle();
    }
}

#[test]
fn a_token_lasts_until_its_user_is_another_one() {
    for seed in 0..6 {
        let mut space = guarded(seed);
        let read = get("r", "");
        // What others do, other rights and another leader change nothing.
        space.add_user("eve", &[]);
        space.permit("more", Type::Read, "m", "");
        space.shard.failover();
        space.check("ann", &read, None);
        space.check("ann", &get("m", ""), Some(Error::PermissionDenied));
        space.manage(Auth::UserGrantRole { name: "ann".to_owned(), role: "more".to_owned() }).unwrap();
        space.check("ann", &get("m", ""), None);

        space.manage(Auth::UserChangePassword { name: "ann".to_owned(), hash: "hash".to_owned() }).unwrap();
        space.check("ann", &read, Some(Error::InvalidAuthToken));
        space.log_in("ann");
        space.check("ann", &read, None);
        space.manage(Auth::UserDelete("ann".to_owned())).unwrap();
        space.check("ann", &read, Some(Error::InvalidAuthToken));
        space.add_user("ann", &["reads"]);
        space.check("ann", &read, Some(Error::InvalidAuthToken));
        space.log_in("ann");
        space.check("ann", &read, None);

        space.manage(Auth::Disable).unwrap();
        space.check("", &get("\0", "\0"), None);
        space.check("ann", &get("\0", "\0"), None);
        let other = Auth::Enable { secret: vec![8; 32].into() };
        space.manage(other).unwrap();
        space.check("ann", &read, Some(Error::InvalidAuthToken));
        space.tokens.insert("ann".to_owned(), String::new());
        space.check("ann", &read, Some(Error::InvalidAuthToken));
    }
}

#[test]
fn logging_in_takes_the_password_of_the_moment() {
    let mut space = Space::new(0);
    let login = |name: &str, hash: &str| {
        Coordinate::Auth(Auth::Login { name: name.to_owned(), hash: hash.to_owned(), issued_s: 1 })
    };
    space.check("", &login("root", "hash"), Some(Error::AuthNotEnabled));
    // Whoever saves the keyspace asks for it, whether or not anybody can log in.
    let stored = Coordinate::Auth(Auth::Credentials("root".to_owned()));
    let user = etcd::authpb::User::decode(space.ask("", stored).unwrap()).unwrap();
    assert_eq!(user.password, "hash");
    space.check("", &Coordinate::Auth(Auth::Credentials("nobody".to_owned())), Some(Error::AuthFailed));
    space.enable();
    space.manage(Auth::UserAdd { name: "none".to_owned(), hash: None }).unwrap();
    space.manage(Auth::UserChangePassword { name: "none".to_owned(), hash: "hash".to_owned() }).unwrap();
    space.check("", &login("root", "former"), Some(Error::AuthOldRevision));
    space.check("", &login("nobody", "hash"), Some(Error::AuthFailed));
    space.check("", &login("none", "hash"), Some(Error::NoPassword));
    space.check("", &login("root", "hash"), None);
}

#[test]
fn management_is_refused_as_in_etcd() {
    let text = str::to_owned;
    let mut space = Space::new(1);
    let grant = |key: &str, end: &str| Auth::RoleGrantPermission {
        role: text("r"),
        permission: Permission { perm_type: 0, key: b(key), range_end: b(end) },
    };
    let revoke = |key: &str, end: &str| Auth::RoleRevokePermission { role: text("r"), key: b(key), range_end: b(end) };
    let role = |name: &str, role: &str| Auth::UserGrantRole { name: text(name), role: text(role) };
    let no_role = |name: &str, role: &str| Auth::UserRevokeRole { name: text(name), role: text(role) };
    let user = |name: &str| Auth::UserAdd { name: text(name), hash: None };
    let enable = |bytes: usize| Auth::Enable { secret: vec![1; bytes].into() };
    let steps = [
        (no_role("root", "root"), None),
        (enable(32), Some(Error::RootRoleNotExist)),
        (Auth::UserDelete(text("root")), None),
        (enable(32), Some(Error::RootUserNotExist)),
        (user("root"), None),
        (role("root", "root"), None),
        (user("root"), Some(Error::UserExists)),
        (user(""), Some(Error::UserEmpty)),
        (Auth::UserGet(text("u")), Some(Error::UserNotFound)),
        (Auth::UserDelete(text("u")), Some(Error::UserNotFound)),
        (role("u", "r"), Some(Error::UserNotFound)),
        (role("root", "r"), Some(Error::RoleNotFound)),
        (no_role("root", "r"), Some(Error::RoleNotGranted)),
        (Auth::RoleAdd(text("")), Some(Error::RoleEmpty)),
        (grant("a", ""), Some(Error::RoleNotFound)),
        (Auth::RoleAdd(text("r")), None),
        (Auth::RoleAdd(text("r")), Some(Error::RoleExists)),
        (grant("", "b"), Some(Error::InvalidAuthManagement)),
        (grant("b", "a"), Some(Error::InvalidAuthManagement)),
        (grant("a", "\0"), None),
        (revoke("a", ""), Some(Error::PermissionNotGranted)),
        (revoke("a", "\0"), None),
        (role("root", "r"), None),
        (role("root", "r"), None),
        (Auth::RoleDelete(text("r")), None),
        (Auth::RoleDelete(text("r")), Some(Error::RoleNotFound)),
        (no_role("root", "r"), Some(Error::RoleNotGranted)),
        (enable(31), Some(Error::InvalidAuthManagement)),
    ];
    for (request, refusal) in steps {
        space.check("root", &Coordinate::Auth(request), refusal);
    }
    space.manage(Auth::UserDelete(text("root"))).unwrap();
    space.add_user("root", &["root"]);
    space.enable();
    for request in [Auth::UserDelete(text("root")), no_role("root", "root"), Auth::RoleDelete(text("root"))] {
        space.check("root", &Coordinate::Auth(request), Some(Error::InvalidAuthManagement));
    }
    let status = AuthStatusResponse::decode(space.ask("", Coordinate::Auth(Auth::Status)).unwrap()).unwrap();
    assert!(status.enabled);
    space.shard.settle();
}

#[test]
fn a_cluster_user_has_its_grants_whether_or_not_authentication_is_enabled() {
    let granted = |is_root, kind: Type, key, end, work| {
        let permissions = vec![Permission { perm_type: kind as i32, key: b(key), range_end: b(end) }];
        let caller = command::Caller::Granted(command::Grants { is_root, permissions }.into());
        Coordinate::As { caller, work: Box::new(work) }
    };
    let compact = || Coordinate::Compact(CompactionRequest { revision: 1, physical: false });
    let denied = Some(Error::PermissionDenied);
    for mut space in [Space::new(0), guarded(1)] {
        for (work, refusal) in [
            (granted(false, Type::Read, "b", "c", get("b1", "")), None),
            (granted(false, Type::Read, "b", "c", get("b", "d")), denied),
            (granted(false, Type::Read, "b", "c", Coordinate::Put(put("b1", 0, false))), denied),
            (granted(false, Type::Write, "b", "c", Coordinate::Put(put("b1", 0, false))), None),
            (granted(false, Type::Write, "b", "c", compact()), denied),
            (granted(false, Type::Write, "\0", "\0", compact()), None),
            (granted(false, Type::Readwrite, "\0", "\0", Coordinate::Auth(Auth::UserList)), denied),
            (granted(false, Type::Readwrite, "\0", "\0", Coordinate::Auth(Auth::UserGet(String::new()))), denied),
            (granted(true, Type::Read, "b", "c", Coordinate::Auth(Auth::UserList)), None),
        ] {
            space.check("", &work, refusal);
        }
    }
}

//! Every error that etcd's clients tell from others, by its text.

/// Codes of gRPC, with their numbers on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i32)]
pub enum Code {
    /// The caller gave up.
    Canceled = 1,
    /// Nobody foresaw it.
    Unknown = 2,
    /// The request is wrong, whatever the state.
    InvalidArgument = 3,
    /// What was asked for does not exist.
    NotFound = 5,
    /// The user may not.
    PermissionDenied = 7,
    /// Something has run out.
    ResourceExhausted = 8,
    /// The state does not permit it.
    FailedPrecondition = 9,
    /// A position beyond what there is.
    OutOfRange = 11,
    /// Not offered here.
    Unimplemented = 12,
    /// Retry, perhaps elsewhere.
    Unavailable = 14,
    /// Data is damaged.
    DataLoss = 15,
    /// The caller is not known.
    Unauthenticated = 16,
}

macro_rules! errors {
    ($($name:ident $code:ident $text:literal,)*) => {
        /// An error of the API. Its text is what clients compare, odd grammar included; `Display` gives it.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Error {
            $(#[doc = $text] $name,)*
        }

        impl Error {
            /// All of them.
            pub const ALL: &[Error] = &[$(Error::$name,)*];

            /// The text on the wire.
            #[must_use]
            pub const fn text(self) -> &'static str {
                match self { $(Error::$name => $text,)* }
            }

            /// The gRPC code it comes with.
            #[must_use]
            pub const fn code(self) -> Code {
                match self { $(Error::$name => Code::$code,)* }
            }
        }
    };
}

errors! {
    EmptyKey InvalidArgument "etcdserver: key is not provided",
    KeyNotFound InvalidArgument "etcdserver: key not found",
    ValueProvided InvalidArgument "etcdserver: value is provided",
    LeaseProvided InvalidArgument "etcdserver: lease is provided",
    TooManyOps InvalidArgument "etcdserver: too many operations in txn request",
    DuplicateKey InvalidArgument "etcdserver: duplicate key given in txn request",
    InvalidSortOption InvalidArgument "etcdserver: invalid sort option",
    Compacted OutOfRange "etcdserver: mvcc: required revision has been compacted",
    FutureRevision OutOfRange "etcdserver: mvcc: required revision is a future revision",
    NoSpace ResourceExhausted "etcdserver: mvcc: database space exceeded",
    LeaseNotFound NotFound "etcdserver: requested lease not found",
    LeaseExists FailedPrecondition "etcdserver: lease already exists",
    LeaseTtlTooLarge OutOfRange "etcdserver: too large lease TTL",
    MemberExists FailedPrecondition "etcdserver: member ID already exist",
    PeerUrlExists FailedPrecondition "etcdserver: Peer URLs already exists",
    MemberNotEnoughStarted FailedPrecondition "etcdserver: re-configuration failed due to not enough started members",
    MemberBadUrls InvalidArgument "etcdserver: given member URLs are invalid",
    MemberNotFound NotFound "etcdserver: member not found",
    MemberNotLearner FailedPrecondition "etcdserver: can only promote a learner member",
    LearnerNotReady FailedPrecondition "etcdserver: can only promote a learner member which is in sync with leader",
    TooManyLearners FailedPrecondition "etcdserver: too many learner members in cluster",
    RequestTooLarge InvalidArgument "etcdserver: request is too large",
    TooManyRequests ResourceExhausted "etcdserver: too many requests",
    RootUserNotExist FailedPrecondition "etcdserver: root user does not exist",
    RootRoleNotExist FailedPrecondition "etcdserver: root user does not have root role",
    UserExists FailedPrecondition "etcdserver: user name already exists",
    UserEmpty InvalidArgument "etcdserver: user name is empty",
    UserNotFound FailedPrecondition "etcdserver: user name not found",
    RoleExists FailedPrecondition "etcdserver: role name already exists",
    RoleNotFound FailedPrecondition "etcdserver: role name not found",
    RoleEmpty InvalidArgument "etcdserver: role name is empty",
    AuthFailed InvalidArgument "etcdserver: authentication failed, invalid user ID or password",
    NoPassword Unknown "auth: authentication failed, password was given for no password user",
    PermissionNotGiven InvalidArgument "etcdserver: permission not given",
    PermissionDenied PermissionDenied "etcdserver: permission denied",
    RoleNotGranted FailedPrecondition "etcdserver: role is not granted to the user",
    PermissionNotGranted FailedPrecondition "etcdserver: permission is not granted to the role",
    AuthNotEnabled FailedPrecondition "etcdserver: authentication is not enabled",
    InvalidAuthToken Unauthenticated "etcdserver: invalid auth token",
    InvalidAuthManagement InvalidArgument "etcdserver: invalid auth management",
    AuthOldRevision InvalidArgument "etcdserver: revision of auth store is old",
    NoLeader Unavailable "etcdserver: no leader",
    NotLeader FailedPrecondition "etcdserver: not leader",
    LeaderChanged Unavailable "etcdserver: leader changed",
    NotCapable Unavailable "etcdserver: not capable",
    Stopped Unavailable "etcdserver: server stopped",
    Timeout Unavailable "etcdserver: request timed out",
    TimeoutLeaderFail Unavailable "etcdserver: request timed out, possibly due to previous leader failure",
    TimeoutConnectionLost Unavailable "etcdserver: request timed out, possibly due to connection lost",
    TimeoutWaitAppliedIndex Unavailable "etcdserver: request timed out, waiting for the applied index took too long",
    Unhealthy Unavailable "etcdserver: unhealthy cluster",
    Corrupt DataLoss "etcdserver: corrupt cluster",
    NotSupportedForLearner FailedPrecondition "etcdserver: rpc not supported for learner",
    BadLeaderTransferee FailedPrecondition "etcdserver: bad leader transferee",
    DowngradeVersionFormat InvalidArgument "etcdserver: wrong downgrade target version format",
    DowngradeVersionInvalid InvalidArgument "etcdserver: invalid downgrade target version",
    NoDowngrade FailedPrecondition "etcdserver: no inflight downgrade job",
    WatchCanceled Canceled "etcdserver: watch canceled",
    RequestCanceled Canceled "etcdserver: request canceled",
}

impl Error {
    /// The error with this text.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Error> {
        Error::ALL.iter().copied().find(|e| e.text() == text)
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.text())
    }
}

impl std::error::Error for Error {}

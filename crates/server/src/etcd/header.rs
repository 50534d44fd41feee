//! Answers with a header.

use etcd::etcdserverpb::*;
use etcd::v3electionpb::{CampaignResponse, LeaderResponse, ProclaimResponse, ResignResponse};
use etcd::v3lockpb::{LockResponse, UnlockResponse};

/// An answer whose header says who answers.
pub trait Headed {
    /// Its header; `None` when it has none to fill.
    fn header(&mut self) -> Option<&mut Option<ResponseHeader>>;
}

macro_rules! headed {
    ($($answer:ty),* $(,)?) => {
        $(impl Headed for $answer {
            fn header(&mut self) -> Option<&mut Option<ResponseHeader>> {
                Some(&mut self.header)
            }
        })*
    };
}

headed![
    RangeResponse,
    PutResponse,
    DeleteRangeResponse,
    TxnResponse,
    CompactionResponse,
    LeaseGrantResponse,
    LeaseRevokeResponse,
    LeaseKeepAliveResponse,
    LeaseTimeToLiveResponse,
    LeaseLeasesResponse,
    MemberAddResponse,
    MemberRemoveResponse,
    MemberUpdateResponse,
    MemberListResponse,
    MemberPromoteResponse,
    AlarmResponse,
    StatusResponse,
    HashResponse,
    HashKvResponse,
    SnapshotResponse,
    MoveLeaderResponse,
    DowngradeResponse,
    AuthEnableResponse,
    AuthDisableResponse,
    AuthStatusResponse,
    AuthenticateResponse,
    AuthUserAddResponse,
    AuthUserGetResponse,
    AuthUserListResponse,
    AuthUserDeleteResponse,
    AuthUserChangePasswordResponse,
    AuthUserGrantRoleResponse,
    AuthUserRevokeRoleResponse,
    AuthRoleAddResponse,
    AuthRoleGetResponse,
    AuthRoleListResponse,
    AuthRoleDeleteResponse,
    AuthRoleGrantPermissionResponse,
    AuthRoleRevokePermissionResponse,
    LockResponse,
    UnlockResponse,
    CampaignResponse,
    ProclaimResponse,
    LeaderResponse,
    ResignResponse,
];

impl Headed for DefragmentResponse {
    /// etcd leaves it out.
    fn header(&mut self) -> Option<&mut Option<ResponseHeader>> {
        None
    }
}

impl Headed for RangeStreamResponse {
    fn header(&mut self) -> Option<&mut Option<ResponseHeader>> {
        self.range_response.as_mut().map(|answer| &mut answer.header)
    }
}

//! Answers with a header.

use super::large::{Answer, Outlined};
use etcd::etcdserverpb::response_op::Response;
use etcd::etcdserverpb::*;
use etcd::v3electionpb::{CampaignResponse, LeaderResponse, ProclaimResponse, ResignResponse};
use etcd::v3lockpb::{LockResponse, UnlockResponse};

/// A response whose header identifies the responding member.
pub trait Headed {
    /// Its header; `None`, the default, if it has none to fill.
    fn header(&mut self) -> Option<&mut Option<ResponseHeader>> {
        None
    }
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
    ImportResponse,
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

/// etcd leaves its header out.
impl Headed for DefragmentResponse {}

impl Headed for RangeStreamResponse {
    /// Only the last part has one.
    fn header(&mut self) -> Option<&mut Option<ResponseHeader>> {
        self.range_response.as_mut().map(|answer| &mut answer.header).filter(|header| header.is_some())
    }
}

impl<T: Headed> Headed for Answer<T> {
    fn header(&mut self) -> Option<&mut Option<ResponseHeader>> {
        let large = match self {
            Answer::Inline(answer) => return answer.header(),
            Answer::Large(large) => large,
        };
        Some(match &mut large.message {
            Outlined::Operation(Response::ResponseRange(answer)) => &mut answer.header,
            Outlined::Operation(Response::ResponsePut(answer)) => &mut answer.header,
            Outlined::Operation(Response::ResponseDeleteRange(answer)) => &mut answer.header,
            Outlined::Operation(Response::ResponseTxn(answer)) => &mut answer.header,
            Outlined::Watch(answer) => &mut answer.header,
        })
    }
}

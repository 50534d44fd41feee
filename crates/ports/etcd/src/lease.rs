//! Leases.

use super::call::Call;
use super::rpc::{Answers, Requests};
use command::Coordinate;
use etcd::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use std::mem::replace;
use tokio_stream::StreamExt as _;
use tonic::Status;

/// Leases of one stream that are renewed at once.
const AT_ONCE_MAX: usize = 64;

pub async fn grant(call: Call, request: LeaseGrantRequest) -> Result<LeaseGrantResponse, Status> {
    call.ask(Coordinate::LeaseGrant(request)).await
}

pub async fn revoke(call: Call, request: LeaseRevokeRequest) -> Result<LeaseRevokeResponse, Status> {
    call.ask(Coordinate::LeaseRevoke(request)).await
}

pub async fn time_to_live(call: Call, request: LeaseTimeToLiveRequest) -> Result<LeaseTimeToLiveResponse, Status> {
    call.ask(Coordinate::LeaseTimeToLive(request)).await
}

pub async fn leases(call: Call, _: LeaseLeasesRequest) -> Result<LeaseLeasesResponse, Status> {
    call.ask(Coordinate::LeaseLeases).await
}

/// Renews leases until the client ends its stream. Clients send all their renewals in a burst; these go to the leader together
/// and wake its threads once, not once each. Responses keep the order of the requests.
pub async fn keep_alive(
    call: Call,
    requests: Requests<LeaseKeepAliveRequest>,
) -> Result<Answers<LeaseKeepAliveResponse>, Status> {
    let renewals = requests.map_while(Result::ok).map(move |request| {
        let call = call.clone();
        async move { call.ask(Coordinate::LeaseRenew(request.id)).await }
    });
    let mut goes_on = true;
    // An error ends the stream.
    let last = move |answer: Result<_, Status>| replace(&mut goes_on, answer.is_ok()).then_some(answer);
    Ok(Box::pin(futures_util::StreamExt::buffered(renewals, AT_ONCE_MAX).map_while(last)))
}

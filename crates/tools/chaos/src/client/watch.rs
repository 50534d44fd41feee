//! A stream of watchers over the JSON form of etcd's API. It stays open between the turns in which its client reads.

use super::endpoints::EtcdServer;
use super::http::{Headers, Http, check_size};
use bytes::BytesMut;
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use serde::Deserialize;
use std::io::{self, ErrorKind};
use std::time::Instant;

/// A line of the body, unless it is the error that ends the stream.
#[derive(Deserialize)]
struct Line {
    result: WatchResponse,
}

pub(super) struct WatchStream {
    http: Http,
    server: EtcdServer,
    /// The body that has arrived and is not parsed yet.
    lines: BytesMut,
}

impl WatchStream {
    /// Creates watchers on a connection of their own.
    ///
    /// Polder reads the whole body before it answers, so progress can be requested only here. etcd is not asked for it: some releases
    /// answer before the watchers have caught up.
    pub(super) fn open(
        mut http: Http,
        headers: &Headers,
        server: EtcdServer,
        watchers: &[WatchCreateRequest],
        deadline: Instant,
    ) -> io::Result<WatchStream> {
        let creates = watchers.iter().cloned().map(|mut create| {
            // No key of the run is older, so the watcher misses nothing.
            if let EtcdServer::Etcd { first_revision } = server
                && create.start_revision > 0
            {
                create.start_revision = create.start_revision.max(first_revision);
            }
            RequestUnion::CreateRequest(create)
        });
        let progress = (server == EtcdServer::Polder).then_some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        let mut body = Vec::new();
        for request in creates.chain(progress) {
            serde_json::to_writer(&mut body, &WatchRequest { request_union: Some(request) })?;
        }
        match http.begin("/v3/watch", headers, &body, deadline)? {
            200 => Ok(WatchStream { http, server, lines: BytesMut::new() }),
            status => Err(io::Error::other(format!("the watch was answered with status {status}"))),
        }
    }

    /// The next response, if one arrives in time. An error means that the stream has ended.
    pub(super) fn next(&mut self, until: Instant) -> io::Result<Option<WatchResponse>> {
        loop {
            if let Some(end) = self.lines.iter().position(|byte| *byte == b'\n') {
                let response = serde_json::from_slice::<Line>(&self.lines.split_to(end + 1))?.result;
                return self.adapt(response).map(Some);
            }
            match self.http.part(until) {
                Ok(Some(part)) => self.lines.extend_from_slice(&part),
                Ok(None) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::TimedOut => return Ok(None),
                Err(error) => return Err(error),
            }
            check_size(self.lines.len())?;
        }
    }

    /// The checker takes the revision of every response as a point to resume from. With etcd, that is the revision of its last event.
    fn adapt(&self, mut response: WatchResponse) -> io::Result<WatchResponse> {
        if self.server == EtcdServer::Polder {
            return Ok(response);
        }
        if response.canceled {
            return Err(io::Error::other(match response.compact_revision {
                0 => format!("the watcher was canceled: {}", response.cancel_reason),
                revision => format!("the history was compacted up to revision {revision}"),
            }));
        }
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        if let (Some(header), Some(last)) = (&mut response.header, last) {
            header.revision = last.mod_revision;
        }
        Ok(response)
    }
}

//! Writes a source's changes to the target with their revisions, and grants its leases last, so that none expires meanwhile.

use super::client::Client;
use crate::report::Reason;
use crate::{Control, Error};
use etcd::etcdserverpb::{ImportRequest, ImportResponse, LeaseGrantRequest};
use etcd::mvccpb::Event;
use layer::Importer;
use prost::Message as _;

const PATH: &str = "polder/import";
/// An etcd namespace accepts half as much again by default.
const REQUEST_BYTES: usize = 1 << 20;
/// The leases of one request. They fit the lowest limit that a namespace can have.
const LEASES_MAX: usize = 2_500;

/// Whether the target keeps revisions. Otherwise the reason.
pub fn is_served(target: &mut Client<'_>) -> Result<Result<(), String>, Error> {
    // No keyspace is at this revision, so nothing is written.
    let probe = ImportRequest { after: (1 << 53) - 1, revision: 1 << 53, ..ImportRequest::default() };
    Ok(target.call::<ImportResponse>(PATH, &probe)?.map(drop).map_err(|refusal| refusal.0))
}

/// The target of an import that keeps revisions.
pub struct History<'c, 'a> {
    target: &'c mut Client<'a>,
    control: &'a Control,
    importer: Importer,
    /// The source's history begins after this revision.
    compacted: i64,
}

impl<'c, 'a> History<'c, 'a> {
    pub fn begin(target: &'c mut Client<'a>, compacted: i64, control: &'a Control) -> Result<History<'c, 'a>, Error> {
        let importer = Importer::new(compacted, target.revision()?, REQUEST_BYTES);
        Ok(History { target, control, importer, compacted })
    }

    pub fn target(&mut self) -> &mut Client<'a> {
        self.target
    }

    /// Adds the next change.
    pub fn push(&mut self, change: Event) -> Result<(), Error> {
        self.importer.push(change);
        while let Some(request) = self.importer.is_full().then(|| self.importer.request()).flatten() {
            self.send(&request)?;
        }
        Ok(())
    }

    /// Writes all changes. Their last revision must be complete.
    pub fn flush(&mut self) -> Result<(), Error> {
        while let Some(request) = self.importer.request() {
            self.send(&request)?;
        }
        Ok(())
    }

    /// Takes the target above the source's `last` revision, and grants the leases.
    pub fn finish(mut self, last: i64, leases: &[LeaseGrantRequest]) -> Result<(), Error> {
        for leases in leases.chunks(LEASES_MAX).chain(leases.is_empty().then_some(&[][..])) {
            loop {
                self.flush()?;
                let conclusion = self.importer.conclusion(last);
                let is_replay = conclusion.after != 0;
                let leases = if is_replay { leases.to_vec() } else { Vec::new() };
                if self.send(&ImportRequest { leases, ..conclusion })? && is_replay {
                    break;
                }
            }
        }
        let loaded = self.importer.loaded();
        if loaded > self.compacted.max(3) {
            self.control.remark(format!(
                "the target's history begins after revision {loaded}, because it had revisions of its own or one of the source \
                 was too large; a watch that resumes earlier gets `compacted`"
            ));
        }
        Ok(())
    }

    /// Returns whether the request is done.
    fn send(&mut self, request: &ImportRequest) -> Result<bool, Error> {
        self.control.check_stopped()?;
        let bytes = request.encoded_len();
        self.control.pace(bytes)?;
        match self.target.call::<ImportResponse>(PATH, request)? {
            Ok(response) => {
                self.importer.answered(request, &response);
                self.control.note(|report| report.bytes += if response.is_done { bytes as u64 } else { 0 });
                Ok(response.is_done)
            }
            Err(refusal) if refusal.is_about_size() && !request.changes.is_empty() => {
                let refused = self.importer.shrink(request).and_then(|change| change.kv);
                self.control.refuse(Vec::from_iter(refused.map(|kv| (0, kv.key, Reason::Refused(refusal.0)))));
                Ok(false)
            }
            Err(refusal) => Err(self.target.failed(refusal)),
        }
    }
}

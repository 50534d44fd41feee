//! Who sends a connection's commands, and into which namespace. Logins and permissions are in `auth`.

use crate::context::Gateway;
use crate::redis::auth::Login;
use crate::redis::clients::Profile;
use crate::redis::multi::{Multi, Queue};
use crate::redis::namespaces::{NamespaceView, Port};
use command::SessionId;

/// The client of a connection: what the other parts of the connection need to know about it.
#[derive(Debug)]
pub(crate) struct Requester {
    pub id: SessionId,
    /// The commands are those of an HTTP request.
    pub is_over_http: bool,
    pub namespace: NamespaceView,
    /// `None` before the first command.
    pub login: Option<Login>,
    pub profile: Profile,
    /// Whether the registry's copy of `profile` is outdated.
    pub profile_changed: bool,
}

impl Requester {
    /// A client that has sent nothing: RESP2, database 0.
    pub fn new(id: SessionId, port: Port) -> Requester {
        let (namespace, profile) = (NamespaceView::new(port), Profile { resp: 2, ..Profile::default() });
        Requester { id, is_over_http: false, namespace, login: None, profile, profile_changed: true }
    }

    /// The profile, for a change that the registry must learn of.
    pub fn edit_profile(&mut self) -> &mut Profile {
        self.profile_changed = true;
        &mut self.profile
    }

    /// `RESET`: logs out, and restores the profile except for the library's name and version, and the certificate.
    pub fn reset(&mut self) {
        self.login = None;
        let Profile { lib_name, lib_version, certificate, .. } = std::mem::take(&mut self.profile);
        *self.edit_profile() = Profile { resp: 2, lib_name, lib_version, certificate, ..Profile::default() };
    }

    /// The client's address; empty if it has left the registry.
    pub fn address(&self, gateway: &Gateway) -> String {
        gateway.clients.get(self.id.client).map_or_else(String::new, |client| client.addr.clone())
    }

    /// The profile to publish to the registry, if it changed since the last call.
    pub(crate) fn changed_profile(&mut self, multi: &Multi) -> Option<&Profile> {
        if !std::mem::take(&mut self.profile_changed) {
            return None;
        }
        self.profile.multi = multi.queue.as_ref().map(Queue::len);
        Some(&self.profile)
    }
}

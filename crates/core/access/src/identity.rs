//! What a client presents to log in, and who it is afterwards. Every port uses these types.

use crate::tenant::Tenant;
use bytes::Bytes;
use stdx::WallMs;

/// A client certificate whose chain the TLS handshake has verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientCertificate {
    /// The subject's common name, which names the user.
    pub common_name: String,
    /// The serial number in lower-case hexadecimal, without leading zeros.
    pub serial: String,
    /// When it expires.
    pub expires: WallMs,
}

/// How a client proved who it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Proof {
    /// Nothing: the user needs no password.
    Anonymous,
    /// A password.
    Password,
    /// The password in `auth.root_password_file`. It gives the built-in `root` even if a user of that name is stored.
    RootPassword,
    /// A client certificate.
    Certificate {
        /// Its serial number, as in [`ClientCertificate`].
        serial: String,
    },
    /// An API token.
    Token {
        /// The token's public identifier.
        id: String,
    },
    /// A JWT from an OIDC provider. The user is not stored in the cluster.
    Oidc {
        /// The roles that its groups map to.
        roles: Vec<String>,
    },
}

/// An authenticated client. Its permissions are looked up in the current users, so that a change applies to open connections.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The user's name. That of an OIDC user is `oidc:` followed by the subject.
    pub name: Bytes,
    /// How it logged in.
    pub proof: Proof,
    /// When the proof expires.
    pub expires: Option<WallMs>,
    /// The namespaces to which its password or API token is confined.
    pub tenant: Option<Tenant>,
}

impl Proof {
    /// The method's name in logs and in the admin API.
    #[must_use]
    pub fn method(&self) -> &'static str {
        match self {
            Proof::Anonymous => "anonymous",
            Proof::Password | Proof::RootPassword => "password",
            Proof::Certificate { .. } => "certificate",
            Proof::Token { .. } => "token",
            Proof::Oidc { .. } => "oidc",
        }
    }
}

impl Identity {
    /// An identity that neither expires nor is confined.
    #[must_use]
    pub const fn new(name: Bytes, proof: Proof) -> Identity {
        Identity { name, proof, expires: None, tenant: None }
    }

    /// A client without credentials: the default user, while that needs no password.
    #[must_use]
    pub const fn anonymous() -> Identity {
        Identity::new(Bytes::from_static(crate::DEFAULT_USER), Proof::Anonymous)
    }
}

//! Checks the bodies of registrations without a registry, for dry runs.

use crate::fields::Fields;
use crate::{Error, definitions};
use registry::Origin;

/// Checks a body of `agent/service/register`.
///
/// # Errors
/// Every registry would refuse it.
pub fn validate_service(body: &[u8]) -> Result<(), Error> {
    let origin = Origin { host: "localhost".to_owned(), ..Origin::default() };
    definitions::registration(fields(body)?, false)?.complete(&origin)?;
    Ok(())
}

/// Checks a body of `agent/check/register`.
///
/// # Errors
/// Every registry would refuse it.
pub fn validate_check(body: &[u8]) -> Result<(), Error> {
    definitions::agent_check(fields(body)?).map(drop)
}

fn fields(body: &[u8]) -> Result<Fields, Error> {
    let mut fields = Fields::of_body(body)?;
    fields.discard(&["Namespace", "Datacenter"]);
    fields.default_partition().map(|()| fields)
}

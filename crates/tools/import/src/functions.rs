//! Function libraries: reading them from a server, and writing them to one.

use crate::client::Client;
use crate::connection::{word, words};
use crate::groups::InfoReply;
use crate::report::Reason;
use crate::target::error;
use crate::{Control, Error, Options};
use bytes::Bytes;
use command::Reply;
use state::rdb::{decode_functions, encode_functions};

/// The code of a server's libraries. If it does not give them, the report says so, unless the server predates functions
/// (`has_functions` is false) and does not know the command.
///
/// # Errors
/// The server is unavailable for too long.
pub fn read(client: &mut Client<'_>, has_functions: bool, control: &Control) -> Result<Vec<Bytes>, Error> {
    let why = match client.reply(0, words("FUNCTION DUMP"))? {
        Reply::Bulk(payload) => match decode_functions(&payload) {
            Ok(codes) => return Ok(codes),
            Err(malformed) => malformed.to_string(),
        },
        Reply::Error(text) if !has_functions && text.starts_with("ERR unknown command") => return Ok(Vec::new()),
        other => error(&other),
    };
    if let Reply::Array(libraries) = client.reply(0, words("FUNCTION LIST WITHCODE"))? {
        let codes: Vec<Bytes> = libraries.into_iter().map(|info| InfoReply::of(info).bytes("library_code")).collect();
        if !codes.iter().any(Bytes::is_empty) {
            return Ok(codes);
        }
    }
    control.omit(format!("the function libraries of {}, if it has any: FUNCTION DUMP failed: {why}", client.address()));
    Ok(Vec::new())
}

/// The first line of a library's code, which has its name.
pub fn header(code: &Bytes) -> Bytes {
    code.slice(..code.iter().position(|byte| *byte == b'\n').unwrap_or(code.len()))
}

/// Writes libraries to the target and counts them.
///
/// # Errors
/// The target is unavailable for too long.
pub fn write(codes: &[Bytes], options: &Options, control: &Control) -> Result<(), Error> {
    let written = if options.dry_run || codes.is_empty() {
        codes.len() as u64
    } else {
        restore(codes, &mut Client::new(&options.target, 0, control), control)?
    };
    control.note(|report| report.libraries += written);
    Ok(())
}

/// Writes libraries together, or one by one if that is refused; how many were taken. The others are reported.
///
/// # Errors
/// The server is unavailable for too long.
pub fn restore(codes: &[Bytes], client: &mut Client<'_>, control: &Control) -> Result<u64, Error> {
    let command = [words("FUNCTION RESTORE"), vec![encode_functions(codes).into(), word("REPLACE")]].concat();
    match (client.exchange(0, &[command])?.and_then(|replies| replies.into_iter().next()), codes) {
        (Some(Reply::Error(text)), [only]) => {
            control.refuse(vec![(0, header(only), Reason::Refused(text.to_string()))]);
            Ok(0)
        }
        (Some(Reply::Error(_)), _) => codes.chunks(1).map(|one| restore(one, client, control)).sum(),
        _ => Ok(codes.len() as u64),
    }
}

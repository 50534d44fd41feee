//! Registers the services and checks of an agent's configuration files, as this host. Their other settings are ignored.

use super::client::Client;
use super::{Report, hcl};
use crate::Error;
use serde_json::{Map, Value};
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The size of one file.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// How a kind of definition is registered, and how a dry run checks it.
struct Kind {
    route: &'static str,
    validate: fn(&[u8]) -> Result<(), ::consul::Error>,
}

const SERVICE: Kind =
    Kind { route: "agent/service/register?replace-existing-checks=true", validate: ::consul::validate_service };
const CHECK: Kind = Kind { route: "agent/check/register", validate: ::consul::validate_check };

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|extension| extensions.iter().any(|known| extension == *known))
}

/// The files of a folder in the order of their names, or the one file.
fn listed(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.sort();
    Ok(files)
}

fn is_definition(path: &Path) -> bool {
    has_extension(path, &["json", "hcl"]) && path.is_file()
}

/// Whether a path is a file of definitions, or a folder with such files and none of Redis.
#[must_use]
pub fn holds_definitions(path: &Path) -> bool {
    let files = listed(path).unwrap_or_default();
    let is_of_redis =
        |file: &PathBuf| has_extension(file, &["aof", "manifest", "rdb"]) || file.ends_with("appendonlydir");
    files.iter().any(|file| is_definition(file)) && !files.iter().any(is_of_redis)
}

fn parse(path: &Path) -> Result<Map<String, Value>, String> {
    let mut text = String::new();
    let read = fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    let describe = |error: io::Error| match error.kind() {
        io::ErrorKind::InvalidData => "it is not text in UTF-8; save it as UTF-8".to_owned(),
        _ => error.to_string(),
    };
    if read.map_err(describe)? as u64 > FILE_BYTES_MAX {
        return Err(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20));
    }
    let text = text.trim_start_matches(['\u{feff}']);
    if text.trim_start().starts_with('{') {
        serde_json::from_str(text).map_err(|error| error.to_string())
    } else if has_extension(path, &["json"]) && !text.trim().is_empty() {
        Err("it must begin with `{`; JSON has no comments".to_owned())
    } else {
        hcl::parse(text)
    }
}

/// Removes the fields `NAME` and `NAMEs`, each of which may hold one definition or a list.
fn take_all(fields: &mut Map<String, Value>, name: &str) -> Vec<Value> {
    let is_named = |field: &&String| field.strip_suffix('s').unwrap_or(field).eq_ignore_ascii_case(name);
    let names: Vec<_> = fields.keys().filter(is_named).cloned().collect();
    let each = |value| match value {
        Value::Array(items) => items,
        Value::Null => Vec::new(),
        one => vec![one],
    };
    names.iter().filter_map(|name| fields.remove(name)).flat_map(each).collect()
}

/// Reads all files before it registers anything. Without a target it only checks them.
pub fn load(path: &Path, target: Option<&Client<'_>>, report: &mut Report) -> Result<(), Error> {
    let invalid = |path: &Path, reason: String| Error::Definitions { path: path.to_owned(), reason };
    let files = listed(path).map_err(|error| invalid(path, error.to_string()))?;
    let (mut services, mut checks) = (Vec::new(), Vec::new());
    for file in files.iter().filter(|file| is_definition(file)) {
        let mut fields = parse(file).map_err(|reason| invalid(file, reason))?;
        let count = fields.len();
        services.extend(take_all(&mut fields, "service").into_iter().map(|service| (file, service)));
        checks.extend(take_all(&mut fields, "check").into_iter().map(|check| (file, check)));
        if fields.len() == count {
            report.unused_files.push(file.display().to_string());
        }
    }
    if services.is_empty() && checks.is_empty() {
        return Err(invalid(path, "it defines no service and no check".to_owned()));
    }
    target.map(Client::probe).transpose()?;
    let register = |kind: &Kind, file: &Path, definition: &Value, report: &mut Report| {
        let body = definition.to_string().into_bytes();
        let refusal = match target {
            Some(target) => target.send(kind.route, Some(&body))?.refusal(),
            None => (kind.validate)(&body).err().map(|error| error.message),
        };
        let Some(why) = refusal else { return Ok(true) };
        let name = ["id", "ID", "name", "Name"].iter().find_map(|field| definition[field].as_str());
        report.omit(&format!("{} in {}", name.unwrap_or("a definition"), file.display()), &why);
        Ok::<_, Error>(false)
    };
    for (file, mut service) in services {
        let own = service.as_object_mut().map(|fields| take_all(fields, "check")).unwrap_or_default();
        let count = own.len() as u64;
        service.as_object_mut().map(|fields| fields.insert("Checks".to_owned(), own.into()));
        if register(&SERVICE, file, &service, report)? {
            report.instances += 1;
            report.checks += count;
        }
    }
    for (file, check) in checks {
        let is_registered = register(&CHECK, file, &check, report)?;
        report.checks += u64::from(is_registered);
    }
    Ok(())
}

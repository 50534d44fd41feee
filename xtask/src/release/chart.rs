//! The packaged Helm chart.

use super::Artifacts;
use super::registry::Registry;
use crate::package::{read, write};
use crate::setup::conda;
use crate::shell::{Outcome, command, execute, output};
use std::process::Command;

const SOURCE: &str = "deploy/helm/polder";
/// The line of the chart's values that names the image.
const REPOSITORY: &str = "\n  repository: polder\n";

/// Packages the chart. With a registry, its default image is the one that is pushed there.
pub fn package(artifacts: &Artifacts, registry: Option<&Registry>) -> Outcome {
    let scratch = artifacts.scratch()?;
    let chart = scratch.0.join("polder");
    execute(command("cp", ["-R", SOURCE]).arg(&chart))?;
    if let Some(registry) = registry {
        let values = read(&format!("{SOURCE}/values.yaml"))?;
        write(&chart.join("values.yaml"), with_repository(&values, &registry.image())?)?;
    }
    artifacts.remove_checksums()?;
    output(helm()?.arg("package").arg(&chart).arg("--destination").arg(&artifacts.folder))?;
    println!("{}", artifacts.folder.join(artifacts.chart()).display());
    Ok(())
}

/// Replaces the text instead of rewriting the YAML, so that `helm show values` keeps its comments.
fn with_repository(values: &str, repository: &str) -> Outcome<String> {
    match values.split(REPOSITORY).collect::<Vec<_>>()[..] {
        [before, after] => Ok(format!("{before}\n  repository: \"{repository}\"\n{after}")),
        _ => Err(format!("{SOURCE}/values.yaml must have the line {:?} once", REPOSITORY.trim())),
    }
}

/// The pinned Helm.
pub fn helm() -> Outcome<Command> {
    conda::HELM_4.install()?;
    Ok(Command::new(conda::HELM_4.program("helm")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_charts_image_can_be_replaced() {
        let values = read(&format!("{SOURCE}/values.yaml")).expect("the chart has values");
        let replaced = with_repository(&values, "registry.example/team/polder").expect("the line is there");
        assert!(replaced.contains("\n  repository: \"registry.example/team/polder\"\n"));
        assert!(with_repository(&replaced, "other").is_err());
    }
}

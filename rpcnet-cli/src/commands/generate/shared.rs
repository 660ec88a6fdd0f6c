//! Moves the types that several services have into one module of Python, where two equal classes are different types.

use std::{collections::BTreeMap, fs, path::Path};

use rpcnet::schema::plain::Shape;

use super::{MARK, python, service::Service};
use crate::output::{self, units};

/// Returns the name and the text of the shared file, and sets the imports of the services, whose keys are their files.
pub(super) fn extract(services: &mut BTreeMap<String, Service>, folder: &Path) -> Option<(String, String)> {
    let mut versions = BTreeMap::<_, Vec<_>>::new();
    for service in services.values() {
        for (name, structure) in python::structures(service) {
            versions.entry(name).or_default().push((service, structure));
        }
    }
    versions.retain(|_, all| all.len() > 1 && all.iter().all(|(_, structure)| *structure == all[0].1));

    let mut shared = Service::default();
    let is_own = |shape: &Shape| matches!(shape, Shape::Named(name) if !versions.contains_key(name));
    for (&name, all) in &versions {
        if all.iter().all(|(service, _)| !service.contains(&Shape::Named(name.clone()), is_own)) {
            let documented = all.iter().map(|(service, _)| &service.types[name]).max()?;
            shared.types.insert(name.clone(), documented.clone());
        }
    }

    if shared.types.is_empty() {
        return None;
    }
    if let Some(file) = other_importer(services, folder) {
        output::note(format_args!(
            "{file} needs the shared types as they are, so the new modules get their own; generate all services at once"
        ));
        return None;
    }

    let (text, imports) = python::shared_module(&shared);
    services.values_mut().for_each(|service| service.shared.clone_from(&imports));
    output::note(format_args!("the services share these equal types: {}", units::list(imports.values())));
    Some((format!("{}.py", python::SHARED), text))
}

/// Returns a module of an earlier run that imports shared types, and that this run does not replace.
fn other_importer(services: &BTreeMap<String, Service>, folder: &Path) -> Option<String> {
    let imports =
        |text: String| text.contains(MARK) && text.contains(&format!("\nfrom . import {},", python::SHARED));
    let mut files = fs::read_dir(folder).ok()?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    files
        .find(|file| !services.contains_key(file) && fs::read_to_string(folder.join(file)).is_ok_and(imports))
}

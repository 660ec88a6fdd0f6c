//! The named parts of a program, those that this process runs, and the work of each.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
};

use crate::{error::StartError, jobs::Job, readiness::Checks};

/// The index of the program itself, which has all that is added outside of a component.
pub(crate) const PROGRAM: usize = 0;

#[derive(Debug)]
pub(crate) struct Components {
    /// Empty if the process runs all of them.
    pub(crate) selected: BTreeSet<String>,
    known: BTreeSet<String>,
    /// The program, and the components that this process runs, in the order in which they were added.
    pub(crate) running: Vec<Component>,
    /// The index of the component whose function is running.
    pub(crate) current: usize,
    /// The index of the component of each service.
    owners: BTreeMap<String, usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Component {
    name: Option<String>,
    /// The component whose function has added this one. It runs in each process that runs this one.
    pub(crate) parent: Option<usize>,
    /// Whether its function can have the client of the app.
    has_client: AtomicBool,
    pub(crate) tasks: Vec<Job>,
    pub(crate) jobs: Vec<Job>,
    pub(crate) checks: Checks,
}

impl Default for Components {
    fn default() -> Self {
        Self {
            selected: BTreeSet::new(),
            known: BTreeSet::new(),
            running: vec![Component::default()],
            current: PROGRAM,
            owners: BTreeMap::new(),
        }
    }
}

impl Components {
    /// Records a component of the program. Returns its index if this process runs it.
    pub(crate) fn add(&mut self, name: &str) -> Option<usize> {
        self.known.insert(name.to_owned());
        if !self.selected.is_empty() && !self.selected.contains(name) {
            return None;
        }

        let (name, parent) = (Some(name.to_owned()), Some(self.current));
        let earlier = self.running.iter().position(|component| component.name == name);
        earlier.or_else(|| {
            // A function can pass a client that it has taken to the components that it adds.
            let has_client = self.running[self.current].has_client.load(Ordering::Relaxed).into();

            self.running.push(Component { name, parent, has_client, ..Component::default() });
            Some(self.running.len() - 1)
        })
    }

    /// Makes this the current component. A function can return another app than it got, which then lacks the index.
    pub(crate) fn enter(&mut self, index: usize) {
        self.current = if index < self.running.len() { index } else { PROGRAM };
    }

    pub(crate) fn current(&mut self) -> &mut Component {
        &mut self.running[self.current]
    }

    pub(crate) fn add_services(&mut self, names: impl IntoIterator<Item = String>) {
        self.owners.extend(names.into_iter().map(|name| (name, self.current)));
    }

    pub(crate) fn handle_client_taken(&self) {
        self.running[self.current].has_client.store(true, Ordering::Relaxed);
    }

    /// Returns whether this process runs a component.
    pub(crate) fn are_used(&self) -> bool {
        self.running.len() > 1
    }

    pub(crate) fn owners(&self) -> Owners {
        Owners(self.owners.clone())
    }

    /// Returns the components that can call a service of another one, in the order in which their jobs stop: first those without a
    /// service, which get no calls, and then the others from the last to the first.
    pub(crate) fn callers(&self) -> Vec<usize> {
        let mut callers = Vec::from_iter((PROGRAM + 1..self.running.len()).rev());
        callers.retain(|index| {
            self.running[*index].has_client.load(Ordering::Relaxed)
                && self.owners.values().any(|owner| owner != index)
        });

        callers.sort_by_key(|index| self.owners.values().any(|owner| owner == index));
        callers
    }

    /// Returns a name for a process that runs only some components.
    pub(crate) fn label(&self) -> Option<String> {
        (!self.selected.is_empty())
            .then(|| Vec::from_iter(self.selected.iter().map(String::as_str)).join("+"))
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        let Some(name) = self.selected.difference(&self.known).next() else { return Ok(()) };
        Err(StartError::UnknownComponent { name: name.clone(), known: self.known.iter().cloned().collect() })
    }
}

/// The component of each service.
#[derive(Debug, Clone)]
pub(crate) struct Owners(BTreeMap<String, usize>);

impl Owners {
    pub(crate) fn of(&self, service: &str) -> usize {
        self.0.get(service).copied().unwrap_or(PROGRAM)
    }
}

//! The services of a generic trait: one for each set of type arguments that the program uses.

use std::{any::TypeId, ptr, sync::OnceLock};

use super::{MethodDescriptor, ServiceDescriptor, ServiceMethods, layout::LayoutCache};
use crate::base::MethodId;

/// The descriptors of a generic trait. A `static` cannot depend on type arguments, so each instance is a copy that its first use creates.
#[derive(Debug)]
pub struct Instances {
    declared: &'static ServiceDescriptor,
    first: InstanceList,
}

type InstanceList = OnceLock<&'static Instance>;

/// The descriptors for one set of type arguments.
#[derive(Debug)]
pub struct Instance {
    types: TypeId,
    declared: &'static ServiceDescriptor,
    service: ServiceDescriptor,
    next: InstanceList,
}

impl Instances {
    /// Creates the list for a trait with this declaration.
    pub const fn new(declared: &'static ServiceDescriptor) -> Self {
        Self { declared, first: OnceLock::new() }
    }

    /// Returns the instance that has the type arguments of `T`.
    pub fn get<T: 'static>(&self, name: &'static str, methods: ServiceMethods) -> &'static Instance {
        self.find(TypeId::of::<T>(), &|id| Instance::new(id, self.declared, name, methods))
    }

    fn find(&self, types: TypeId, create: &dyn Fn(TypeId) -> Instance) -> &'static Instance {
        let mut list = &self.first;
        loop {
            let instance = *list.get_or_init(|| leak(create(types)));
            if instance.types == types {
                return instance;
            }
            list = &instance.next;
        }
    }
}

impl Instance {
    fn new(
        types: TypeId,
        declared: &'static ServiceDescriptor,
        name: &'static str,
        service_methods: ServiceMethods,
    ) -> Self {
        let path_of = |declared_path: &str| -> &'static str {
            format!("{name}{}", &declared_path[declared.name.len()..]).leak()
        };

        let methods = declared.methods.iter().map(|method| {
            let path = path_of(method.path);
            leak(MethodDescriptor {
                path,
                id: MethodId::from_name(path),
                aliases: Vec::from_iter(method.aliases.iter().map(|alias| path_of(alias))).leak(),
                service_methods: Some(service_methods),
                layouts: LayoutCache::new(),
                ..**method
            })
        });

        let service = ServiceDescriptor::new(name, Vec::from_iter(methods).leak(), declared.docs);
        Self { types, declared, service, next: OnceLock::new() }
    }

    /// Returns the descriptor of the service.
    pub fn service(&'static self) -> &'static ServiceDescriptor {
        &self.service
    }

    /// Returns the copy of a declared method.
    ///
    /// # Panics
    ///
    /// Panics if the method belongs to another trait.
    pub fn method(&self, declared: &MethodDescriptor) -> &'static MethodDescriptor {
        let index = self.declared.methods.iter().position(|method| ptr::eq(*method, declared));
        self.service.methods[index.expect("the generated code passes a method of its own trait")]
    }
}

/// The memory is bounded, because a program has a fixed number of types.
fn leak<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}

/// Returns `name`. The generated code evaluates this at compile time.
///
/// # Panics
///
/// Panics if the name is empty, or contains `/`, white space or control characters.
pub const fn checked_service_name(name: &'static str) -> &'static str {
    assert!(!name.is_empty(), "the name of a service cannot be empty");

    let mut rest = name.as_bytes();
    while let [byte, tail @ ..] = rest {
        let is_forbidden = *byte == b'/' || byte.is_ascii_whitespace() || byte.is_ascii_control();
        assert!(!is_forbidden, "the name of a service cannot contain `/`, white space or control characters");
        rest = tail;
    }
    name
}

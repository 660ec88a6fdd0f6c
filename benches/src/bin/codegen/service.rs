//! The sample services. All frameworks get the same methods, and each method has its own structs, as in a real API.

/// The arguments of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Takes a struct.
    Order,
    /// Takes a string, a struct and a flag.
    Mixed,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Method {
    /// The index in the program. It makes the names of the method and of its structs unique.
    pub(crate) number: usize,
    pub(crate) shape: Shape,
}

/// A part of each handler, in each framework. The measurement of a rebuild changes its number in the first one.
pub(crate) const EDITED_CALL: &str = "checked_mul(2)";

/// The number of services of a program. Each has its own module.
const SERVICES: usize = 5;

impl Method {
    /// Returns the methods of a program with `count` methods.
    pub(crate) fn all(count: usize) -> Vec<Self> {
        let shapes = [Shape::Order, Shape::Mixed].into_iter().cycle().take(count);
        shapes.enumerate().map(|(number, shape)| Self { number, shape }).collect()
    }

    /// Distributes the methods over the services. With fewer methods than services, each has its own.
    pub(crate) fn by_service(methods: &[Self]) -> Vec<Vec<Self>> {
        let of_service = |first: usize| methods.iter().skip(first).step_by(SERVICES).copied().collect();
        (0..SERVICES.min(methods.len())).map(of_service).collect()
    }

    pub(crate) fn name(self) -> String {
        let shape = match self.shape {
            Shape::Order => "order",
            Shape::Mixed => "mixed",
        };
        format!("{shape}_{}", self.number)
    }

    /// Returns the parameters, without the receiver and the context.
    pub(crate) fn parameters(self) -> String {
        match self.shape {
            Shape::Order => format!("order: Order{}", self.number),
            Shape::Mixed => format!("name: String, order: Order{}, urgent: bool", self.number),
        }
    }

    pub(crate) fn return_type(self) -> String {
        format!("Result<Receipt{}, Failure>", self.number)
    }

    /// Returns a short body. `too_large` is the error of the framework.
    pub(crate) fn body(self, too_large: &str) -> String {
        let paid = match self.shape {
            Shape::Order => "true",
            Shape::Mixed => "urgent && !name.is_empty()",
        };
        format!(
            "let Some(id) = order.id.{EDITED_CALL} else {{ return Err({too_large}) }};
    let receipt = Receipt{} {{ id, total: order.price, paid: {paid} }};",
            self.number
        )
    }

    /// Returns the arguments of a call that succeeds.
    pub(crate) fn argument_values(self) -> String {
        match self.shape {
            Shape::Order => self.order_literal(),
            Shape::Mixed => format!("String::from(\"name\"), {}, true", self.order_literal()),
        }
    }

    pub(crate) fn order_literal(self) -> String {
        format!("Order{} {{ id: 7, lines: Vec::new(), note: None, price: 2.5 }}", self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_each_method_a_unique_name() {
        let mut names: Vec<_> = Method::all(50).into_iter().map(Method::name).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), 50);
    }
}

//! The HTTP status of a method's error.

/// Sets the status with which the HTTP port returns a typed error under `/api`. Without this trait, the status is 422.
///
/// ```
/// #[derive(serde::Serialize, serde::Deserialize)]
/// enum OrderError {
///     NotFound,
///     AlreadyShipped,
/// }
///
/// impl rpcnet::HttpStatus for OrderError {
///     fn http_status(&self) -> u16 {
///         match self {
///             Self::NotFound => 404,
///             Self::AlreadyShipped => 409,
///         }
///     }
/// }
/// ```
///
/// If the error is a type parameter of the service, the parameter needs this trait as a bound.
pub trait HttpStatus {
    /// Returns a status from 400 to 599. The port replaces other numbers with 422.
    fn http_status(&self) -> u16;
}

impl<E: HttpStatus + ?Sized> HttpStatus for Box<E> {
    fn http_status(&self) -> u16 {
        (**self).http_status()
    }
}

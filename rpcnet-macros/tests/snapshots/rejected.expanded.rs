pub trait Rejected: ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static {
    fn valid(
        &self,
        n: u8,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<u8, Error>,
    > + ::rpcnet::private::Send;
    #[allow(
        async_fn_in_trait,
        reason = "generated code: the method is rejected by another error"
    )]
    fn invalid(&mut self, name: &str) -> Result<u8, Error>;
    type Assoc;
}
/// A client for [`Rejected`]: each method sends a call to the server.
///
/// Cheap to clone. `C` is the type that sends the calls: by default a `Channel` to one server.
pub struct RejectedClient<C = ::rpcnet::private::Channel> {
    stub: ::rpcnet::private::Stub<C>,
}
/// A service that runs an implementation of [`Rejected`]. Add it to a server with `ServerBuilder::service`.
pub struct RejectedServer<S> {
    service: ::rpcnet::private::Arc<S>,
}
const _: () = {
    static __RPCNET_METHOD_valid: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "valid",
            "Rejected/valid",
        )
        .arguments(&[("n", "u8")])
        .response("Result<u8, Error>")
        .in_service(__rpcnet_layouts);
    static __RPCNET_SERVICE: ::rpcnet::private::ServiceDescriptor = ::rpcnet::private::ServiceDescriptor::new(
        "Rejected",
        &[&__RPCNET_METHOD_valid],
        "",
    );
    fn __rpcnet_layouts() -> ::rpcnet::private::Vec<
        &'static ::rpcnet::private::MethodLayout,
    > {
        ::rpcnet::private::Into::into([__rpcnet_method_valid().layout()])
    }
    fn __rpcnet_method_valid() -> ::rpcnet::private::Method<(u8,), u8, Error> {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_valid,
                ::rpcnet::private::arguments_1::<u8>(),
                ::rpcnet::private::response_marshallers::<u8, Error>(),
            )
            .probe_error()
            .with_error_printer()
    }
    impl RejectedClient<::rpcnet::private::Channel> {
        /// Connects to the server at `address`.
        ///
        /// # Errors
        ///
        /// Returns an error if `address` is invalid or the connection fails.
        pub async fn connect(
            address: impl ::rpcnet::private::Into<::rpcnet::private::Address>,
        ) -> ::rpcnet::private::Result<Self, ::rpcnet::private::ConnectError> {
            let channel = ::rpcnet::private::Channel::connect(address).await?;
            ::rpcnet::private::Result::Ok(Self::new(channel))
        }
    }
    impl RejectedClient<::rpcnet::private::InProcessChannel> {
        /// Creates a client that calls `service` in this process, without a network. Useful in unit tests.
        #[must_use]
        pub fn in_process<
            S: ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static,
        >(service: S) -> Self {
            Self::new(::rpcnet::private::in_process(RejectedServer::<S>::new(service)))
        }
    }
    impl<C: ::rpcnet::private::CallInvoker> RejectedClient<C> {
        /// Creates a client that sends its calls through `channel`: a `Channel` to one server, a client of a
        /// cluster, or any other `CallInvoker`.
        #[must_use]
        pub fn new(channel: C) -> Self {
            Self {
                stub: ::rpcnet::private::Stub::new(channel),
            }
        }
        /// Returns a copy of this client with other call options, such as a timeout. Options that are not set in
        /// `options` keep their value.
        #[must_use]
        pub fn with(&self, options: ::rpcnet::private::CallOptions) -> Self {
            Self {
                stub: ::rpcnet::private::Stub::with(&self.stub, options),
            }
        }
        /// Calls [`Rejected::valid`].
        pub async fn valid(
            &self,
            n: u8,
        ) -> ::rpcnet::private::Result<u8, ::rpcnet::private::CallError<Error>> {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_valid(),
                ::rpcnet::private::Option::None,
                (n,),
            );
            call.await
        }
        #[allow(
            unused_variables,
            reason = "generated code: the method is rejected by another error"
        )]
        pub async fn invalid(
            &self,
            name: &str,
        ) -> ::rpcnet::private::Result<u8, ::rpcnet::private::CallError<Error>> {
            ::rpcnet::private::invalid_trait()
        }
    }
    impl<C: ::rpcnet::private::CallInvoker> ::rpcnet::private::HasSchema
    for RejectedClient<C> {
        fn service_layout() -> (
            &'static ::rpcnet::private::ServiceDescriptor,
            ::rpcnet::private::Vec<&'static ::rpcnet::private::MethodLayout>,
        ) {
            (&__RPCNET_SERVICE, __rpcnet_layouts())
        }
    }
    impl<C: ::rpcnet::private::Clone> ::rpcnet::private::Clone for RejectedClient<C> {
        fn clone(&self) -> Self {
            Self {
                stub: ::rpcnet::private::Clone::clone(&self.stub),
            }
        }
    }
    impl<C: ::rpcnet::private::Debug> ::rpcnet::private::Debug for RejectedClient<C> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_client(f, "RejectedClient", &self.stub)
        }
    }
    impl<
        S: ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static,
    > RejectedServer<S> {
        /// Creates a service from an implementation of the trait.
        #[must_use]
        pub fn new(service: S) -> Self {
            Self::from_arc(::rpcnet::private::Arc::new(service))
        }
        /// Creates a service from an implementation that is shared with other code.
        #[must_use]
        pub fn from_arc(service: ::rpcnet::private::Arc<S>) -> Self {
            Self { service }
        }
    }
    impl<
        S: ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static,
    > ::rpcnet::private::Service for RejectedServer<S> {
        fn descriptor(&self) -> &'static ::rpcnet::private::ServiceDescriptor {
            &__RPCNET_SERVICE
        }
        fn routes(self) -> ::rpcnet::private::Routes {
            let service = self.service;
            let routes = ::rpcnet::private::Routes::new(&__RPCNET_SERVICE);
            routes
        }
    }
    impl<S> ::rpcnet::private::Clone for RejectedServer<S> {
        fn clone(&self) -> Self {
            Self {
                service: ::rpcnet::private::Clone::clone(&self.service),
            }
        }
    }
    impl<S> ::rpcnet::private::Debug for RejectedServer<S> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_server(f, "RejectedServer")
        }
    }
    struct __RpcnetPrivate;
    impl<S> ::rpcnet::private::Used<RejectedClient, RejectedServer<S>>
    for __RpcnetPrivate {}
    let _: __RpcnetPrivate = __RpcnetPrivate;
};
::core::compile_error! {
    "unknown argument `nmae` (did you mean `name`?): `#[rpc_trait(…)]` accepts `name = \"…\"`, `crate = path`, `schemars`"
}
::core::compile_error! {
    "an RPC method cannot be `const`: it runs in another process; remove `const`"
}
::core::compile_error! {
    "an RPC method must be asynchronous: write `async fn`, or add `#[rpc(blocking)]` if the method blocks its thread"
}
::core::compile_error! {
    "an RPC method cannot take `&mut self`: a service runs many calls at the same time; take `&self`, and put mutable state into a `Mutex`"
}
::core::compile_error! {
    "arguments are sent over the network and cannot be borrowed: use `String`"
}
::core::compile_error! {
    "an RPC trait cannot have associated types: the client does not know the implementation; use a type parameter of the trait"
}

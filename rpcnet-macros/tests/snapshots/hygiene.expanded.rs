/// Arguments with the names of local variables in the generated code.
trait ArgumentNames: ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static {
    fn all(
        &self,
        service: S,
        routes: C,
        call: Option<Vec<u8>>,
        request: String,
        self_: u8,
        ctx_: u8,
        context: u8,
        stub: u8,
        options: u8,
        ctx: u8,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<(), Error>,
    > + ::rpcnet::private::Send;
}
/// A client for [`ArgumentNames`]: each method sends a call to the server.
///
/// Cheap to clone. `C2` is the type that sends the calls: by default a `Channel` to one server.
///
/// Arguments with the names of local variables in the generated code.
struct ArgumentNamesClient<C2 = ::rpcnet::private::Channel> {
    stub: ::rpcnet::private::Stub<C2>,
}
/// A service that runs an implementation of [`ArgumentNames`]. Add it to a server with `ServerBuilder::service`.
///
/// Arguments with the names of local variables in the generated code.
struct ArgumentNamesServer<S2> {
    service: ::rpcnet::private::Arc<S2>,
}
const _: () = {
    static __RPCNET_METHOD_all: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "all",
            "ArgumentNames/all",
        )
        .arguments(
            &[
                ("service", "S"),
                ("routes", "C"),
                ("call", "Option<Vec<u8>>"),
                ("request", "String"),
                ("self_", "u8"),
                ("ctx_", "u8"),
                ("context", "u8"),
                ("stub", "u8"),
                ("options", "u8"),
                ("ctx", "u8"),
            ],
        )
        .response("Result<(), Error>")
        .in_service(__rpcnet_layouts);
    static __RPCNET_SERVICE: ::rpcnet::private::ServiceDescriptor = ::rpcnet::private::ServiceDescriptor::new(
        "ArgumentNames",
        &[&__RPCNET_METHOD_all],
        "Arguments with the names of local variables in the generated code.",
    );
    fn __rpcnet_layouts() -> ::rpcnet::private::Vec<
        &'static ::rpcnet::private::MethodLayout,
    > {
        ::rpcnet::private::Into::into([__rpcnet_method_all().layout()])
    }
    fn __rpcnet_method_all() -> ::rpcnet::private::Method<
        (S, C, Option<Vec<u8>>, String, u8, u8, u8, u8, u8, u8),
        (),
        Error,
    > {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_all,
                ::rpcnet::private::arguments_10::<
                    S,
                    C,
                    Option<Vec<u8>>,
                    String,
                    u8,
                    u8,
                    u8,
                    u8,
                    u8,
                    u8,
                >(),
                ::rpcnet::private::response_marshallers::<(), Error>(),
            )
            .probe_error()
            .with_error_printer()
    }
    impl ArgumentNamesClient<::rpcnet::private::Channel> {
        /// Connects to the server at `address`.
        ///
        /// # Errors
        ///
        /// Returns an error if `address` is invalid or the connection fails.
        async fn connect(
            address: impl ::rpcnet::private::Into<::rpcnet::private::Address>,
        ) -> ::rpcnet::private::Result<Self, ::rpcnet::private::ConnectError> {
            let channel = ::rpcnet::private::Channel::connect(address).await?;
            ::rpcnet::private::Result::Ok(Self::new(channel))
        }
    }
    impl ArgumentNamesClient<::rpcnet::private::InProcessChannel> {
        /// Creates a client that calls `service` in this process, without a network. Useful in unit tests.
        #[must_use]
        fn in_process<S2: ArgumentNames>(service: S2) -> Self {
            Self::new(
                ::rpcnet::private::in_process(ArgumentNamesServer::<S2>::new(service)),
            )
        }
    }
    impl<C2: ::rpcnet::private::CallInvoker> ArgumentNamesClient<C2> {
        /// Creates a client that sends its calls through `channel`: a `Channel` to one server, a client of a
        /// cluster, or any other `CallInvoker`.
        #[must_use]
        fn new(channel: C2) -> Self {
            Self {
                stub: ::rpcnet::private::Stub::new(channel),
            }
        }
        /// Returns a copy of this client with other call options, such as a timeout. Options that are not set in
        /// `options` keep their value.
        #[must_use]
        fn with(&self, options: ::rpcnet::private::CallOptions) -> Self {
            Self {
                stub: ::rpcnet::private::Stub::with(&self.stub, options),
            }
        }
        /// Calls [`ArgumentNames::all`].
        async fn all(
            &self,
            service: S,
            routes: C,
            call: Option<Vec<u8>>,
            request: String,
            self_: u8,
            ctx_: u8,
            context: u8,
            stub: u8,
            options: u8,
            ctx: u8,
        ) -> ::rpcnet::private::Result<(), ::rpcnet::private::CallError<Error>> {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_all(),
                ::rpcnet::private::Option::None,
                (
                    service,
                    routes,
                    call,
                    request,
                    self_,
                    ctx_,
                    context,
                    stub,
                    options,
                    ctx,
                ),
            );
            call.await
        }
    }
    impl<C2: ::rpcnet::private::CallInvoker> ::rpcnet::private::HasSchema
    for ArgumentNamesClient<C2> {
        fn service_layout() -> (
            &'static ::rpcnet::private::ServiceDescriptor,
            ::rpcnet::private::Vec<&'static ::rpcnet::private::MethodLayout>,
        ) {
            (&__RPCNET_SERVICE, __rpcnet_layouts())
        }
    }
    impl<C2: ::rpcnet::private::Clone> ::rpcnet::private::Clone
    for ArgumentNamesClient<C2> {
        fn clone(&self) -> Self {
            Self {
                stub: ::rpcnet::private::Clone::clone(&self.stub),
            }
        }
    }
    impl<C2: ::rpcnet::private::Debug> ::rpcnet::private::Debug
    for ArgumentNamesClient<C2> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_client(f, "ArgumentNamesClient", &self.stub)
        }
    }
    impl<S2: ArgumentNames> ArgumentNamesServer<S2> {
        /// Creates a service from an implementation of the trait.
        #[must_use]
        fn new(service: S2) -> Self {
            Self::from_arc(::rpcnet::private::Arc::new(service))
        }
        /// Creates a service from an implementation that is shared with other code.
        #[must_use]
        fn from_arc(service: ::rpcnet::private::Arc<S2>) -> Self {
            Self { service }
        }
    }
    impl<S2: ArgumentNames> ::rpcnet::private::Service for ArgumentNamesServer<S2> {
        fn descriptor(&self) -> &'static ::rpcnet::private::ServiceDescriptor {
            &__RPCNET_SERVICE
        }
        fn routes(self) -> ::rpcnet::private::Routes {
            let service = self.service;
            let routes = ::rpcnet::private::Routes::new(&__RPCNET_SERVICE);
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_all())
                    .with_http_status(),
                &service,
                |
                    service,
                    _context,
                    (
                        service,
                        routes,
                        call,
                        request,
                        self_,
                        ctx_,
                        context,
                        stub,
                        options,
                        ctx,
                    )|
                async move {
                    <S2 as ArgumentNames>::all(
                            &*service,
                            service,
                            routes,
                            call,
                            request,
                            self_,
                            ctx_,
                            context,
                            stub,
                            options,
                            ctx,
                        )
                        .await
                },
            );
            routes
        }
    }
    impl<S2> ::rpcnet::private::Clone for ArgumentNamesServer<S2> {
        fn clone(&self) -> Self {
            Self {
                service: ::rpcnet::private::Clone::clone(&self.service),
            }
        }
    }
    impl<S2> ::rpcnet::private::Debug for ArgumentNamesServer<S2> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_server(f, "ArgumentNamesServer")
        }
    }
    struct __RpcnetPrivate;
    impl<S2> ::rpcnet::private::Used<ArgumentNamesClient, ArgumentNamesServer<S2>>
    for __RpcnetPrivate {}
    let _: __RpcnetPrivate = __RpcnetPrivate;
};

trait Many: ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static {
    fn seventeen(
        &self,
        a1: u8,
        a2: u8,
        a3: u8,
        a4: u8,
        a5: u8,
        a6: u8,
        a7: u8,
        a8: u8,
        b1: u8,
        b2: u8,
        b3: u8,
        b4: u8,
        b5: u8,
        b6: u8,
        b7: u8,
        b8: u8,
        c1: String,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<u8, Error>,
    > + ::rpcnet::private::Send;
}
/// A client for [`Many`]: each method sends a call to the server.
///
/// Cheap to clone. `C` is the type that sends the calls: by default a `Channel` to one server.
struct ManyClient<C = ::rpcnet::private::Channel> {
    stub: ::rpcnet::private::Stub<C>,
}
/// A service that runs an implementation of [`Many`]. Add it to a server with `ServerBuilder::service`.
struct ManyServer<S> {
    service: ::rpcnet::private::Arc<S>,
}
const _: () = {
    static __RPCNET_METHOD_seventeen: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "seventeen",
            "Many/seventeen",
        )
        .arguments(
            &[
                ("a1", "u8"),
                ("a2", "u8"),
                ("a3", "u8"),
                ("a4", "u8"),
                ("a5", "u8"),
                ("a6", "u8"),
                ("a7", "u8"),
                ("a8", "u8"),
                ("b1", "u8"),
                ("b2", "u8"),
                ("b3", "u8"),
                ("b4", "u8"),
                ("b5", "u8"),
                ("b6", "u8"),
                ("b7", "u8"),
                ("b8", "u8"),
                ("c1", "String"),
            ],
        )
        .response("Result<u8, Error>")
        .in_service(__rpcnet_layouts);
    static __RPCNET_SERVICE: ::rpcnet::private::ServiceDescriptor = ::rpcnet::private::ServiceDescriptor::new(
        "Many",
        &[&__RPCNET_METHOD_seventeen],
        "",
    );
    fn __rpcnet_layouts() -> ::rpcnet::private::Vec<
        &'static ::rpcnet::private::MethodLayout,
    > {
        ::rpcnet::private::Into::into([__rpcnet_method_seventeen().layout()])
    }
    fn __rpcnet_method_seventeen() -> ::rpcnet::private::Method<
        ((u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8), (String,)),
        u8,
        Error,
    > {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_seventeen,
                ::rpcnet::private::arguments_2::<
                    (u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8),
                    (String,),
                >(),
                ::rpcnet::private::response_marshallers::<u8, Error>(),
            )
            .probe_error()
            .with_error_printer()
    }
    impl ManyClient<::rpcnet::private::Channel> {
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
    impl ManyClient<::rpcnet::private::InProcessChannel> {
        /// Creates a client that calls `service` in this process, without a network. Useful in unit tests.
        #[must_use]
        fn in_process<S: Many>(service: S) -> Self {
            Self::new(::rpcnet::private::in_process(ManyServer::<S>::new(service)))
        }
    }
    impl<C: ::rpcnet::private::CallInvoker> ManyClient<C> {
        /// Creates a client that sends its calls through `channel`: a `Channel` to one server, a client of a
        /// cluster, or any other `CallInvoker`.
        #[must_use]
        fn new(channel: C) -> Self {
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
        /// Calls [`Many::seventeen`].
        async fn seventeen(
            &self,
            a1: u8,
            a2: u8,
            a3: u8,
            a4: u8,
            a5: u8,
            a6: u8,
            a7: u8,
            a8: u8,
            b1: u8,
            b2: u8,
            b3: u8,
            b4: u8,
            b5: u8,
            b6: u8,
            b7: u8,
            b8: u8,
            c1: String,
        ) -> ::rpcnet::private::Result<u8, ::rpcnet::private::CallError<Error>> {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_seventeen(),
                ::rpcnet::private::Option::None,
                ((a1, a2, a3, a4, a5, a6, a7, a8, b1, b2, b3, b4, b5, b6, b7, b8), (c1,)),
            );
            call.await
        }
    }
    impl<C: ::rpcnet::private::CallInvoker> ::rpcnet::private::HasSchema
    for ManyClient<C> {
        fn service_layout() -> (
            &'static ::rpcnet::private::ServiceDescriptor,
            ::rpcnet::private::Vec<&'static ::rpcnet::private::MethodLayout>,
        ) {
            (&__RPCNET_SERVICE, __rpcnet_layouts())
        }
    }
    impl<C: ::rpcnet::private::Clone> ::rpcnet::private::Clone for ManyClient<C> {
        fn clone(&self) -> Self {
            Self {
                stub: ::rpcnet::private::Clone::clone(&self.stub),
            }
        }
    }
    impl<C: ::rpcnet::private::Debug> ::rpcnet::private::Debug for ManyClient<C> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_client(f, "ManyClient", &self.stub)
        }
    }
    impl<S: Many> ManyServer<S> {
        /// Creates a service from an implementation of the trait.
        #[must_use]
        fn new(service: S) -> Self {
            Self::from_arc(::rpcnet::private::Arc::new(service))
        }
        /// Creates a service from an implementation that is shared with other code.
        #[must_use]
        fn from_arc(service: ::rpcnet::private::Arc<S>) -> Self {
            Self { service }
        }
    }
    impl<S: Many> ::rpcnet::private::Service for ManyServer<S> {
        fn descriptor(&self) -> &'static ::rpcnet::private::ServiceDescriptor {
            &__RPCNET_SERVICE
        }
        fn routes(self) -> ::rpcnet::private::Routes {
            let service = self.service;
            let routes = ::rpcnet::private::Routes::new(&__RPCNET_SERVICE);
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_seventeen())
                    .with_http_status(),
                &service,
                |
                    service,
                    _context,
                    (
                        (a1, a2, a3, a4, a5, a6, a7, a8, b1, b2, b3, b4, b5, b6, b7, b8),
                        (c1,),
                    )|
                async move {
                    <S as Many>::seventeen(
                            &*service,
                            a1,
                            a2,
                            a3,
                            a4,
                            a5,
                            a6,
                            a7,
                            a8,
                            b1,
                            b2,
                            b3,
                            b4,
                            b5,
                            b6,
                            b7,
                            b8,
                            c1,
                        )
                        .await
                },
            );
            routes
        }
    }
    impl<S> ::rpcnet::private::Clone for ManyServer<S> {
        fn clone(&self) -> Self {
            Self {
                service: ::rpcnet::private::Clone::clone(&self.service),
            }
        }
    }
    impl<S> ::rpcnet::private::Debug for ManyServer<S> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_server(f, "ManyServer")
        }
    }
    struct __RpcnetPrivate;
    impl<S> ::rpcnet::private::Used<ManyClient, ManyServer<S>> for __RpcnetPrivate {}
    let _: __RpcnetPrivate = __RpcnetPrivate;
};

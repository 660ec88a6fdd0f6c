/// Calculates numbers and charges accounts.
pub trait Compute: ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static {
    /// Returns the square of `n`.
    fn square(
        &self,
        n: i64,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<i64, ComputeError>,
    > + ::rpcnet::private::Send;
    /// Charges an account. A retry with the same request id does not charge it again.
    fn charge(
        &self,
        request_id: Uuid,
        account: String,
        cents: u64,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<Receipt, ComputeError>,
    > + ::rpcnet::private::Send;
    fn launch(
        &self,
        ctx: Context,
        target: String,
    ) -> impl ::rpcnet::private::Future<
        Output = rpcnet::Result<()>,
    > + ::rpcnet::private::Send;
}
/// A client for [`Compute`]: each method sends a call to the server.
///
/// Cheap to clone. `C` is the type that sends the calls: by default a `Channel` to one server.
///
/// Calculates numbers and charges accounts.
pub struct ComputeClient<C = ::rpcnet::private::Channel> {
    stub: ::rpcnet::private::Stub<C>,
}
/// A service that runs an implementation of [`Compute`]. Add it to a server with `ServerBuilder::service`.
///
/// Calculates numbers and charges accounts.
pub struct ComputeServer<S> {
    service: ::rpcnet::private::Arc<S>,
}
const _: () = {
    static __RPCNET_METHOD_square: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "square",
            "Compute/square",
        )
        .idempotency(::rpcnet::private::Idempotency::Idempotent)
        .arguments(&[("n", "i64")])
        .response("Result<i64, ComputeError>")
        .docs("Returns the square of `n`.")
        .in_service(__rpcnet_layouts);
    static __RPCNET_METHOD_charge: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "charge",
            "Compute/charge",
        )
        .idempotency(::rpcnet::private::Idempotency::Keyed)
        .arguments(&[("account", "String"), ("cents", "u64")])
        .response("Result<Receipt, ComputeError>")
        .docs(
            "Charges an account. A retry with the same request id does not charge it again.",
        )
        .in_service(__rpcnet_layouts);
    static __RPCNET_METHOD_launch: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "launch",
            "Compute/launch",
        )
        .arguments(&[("target", "String")])
        .response("rpcnet::Result<()>")
        .in_service(__rpcnet_layouts);
    static __RPCNET_SERVICE: ::rpcnet::private::ServiceDescriptor = ::rpcnet::private::ServiceDescriptor::new(
        "Compute",
        &[&__RPCNET_METHOD_square, &__RPCNET_METHOD_charge, &__RPCNET_METHOD_launch],
        "Calculates numbers and charges accounts.",
    );
    fn __rpcnet_layouts() -> ::rpcnet::private::Vec<
        &'static ::rpcnet::private::MethodLayout,
    > {
        ::rpcnet::private::Into::into([
            __rpcnet_method_square().layout(),
            __rpcnet_method_charge().layout(),
            __rpcnet_method_launch().layout(),
        ])
    }
    fn __rpcnet_method_square() -> ::rpcnet::private::Method<(i64,), i64, ComputeError> {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_square,
                ::rpcnet::private::arguments_1::<i64>(),
                ::rpcnet::private::response_marshallers::<i64, ComputeError>(),
            )
            .probe_error()
            .with_error_printer()
    }
    fn __rpcnet_method_charge() -> ::rpcnet::private::Method<
        (String, u64),
        Receipt,
        ComputeError,
    > {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_charge,
                ::rpcnet::private::arguments_2::<String, u64>(),
                ::rpcnet::private::response_marshallers::<Receipt, ComputeError>(),
            )
            .probe_error()
            .with_error_printer()
    }
    fn __rpcnet_method_launch() -> ::rpcnet::private::Method<
        (String,),
        <rpcnet::Result<()> as ::rpcnet::private::MethodResult>::Ok,
        <rpcnet::Result<()> as ::rpcnet::private::MethodResult>::Err,
    > {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_launch,
                ::rpcnet::private::arguments_1::<String>(),
                ::rpcnet::private::response_marshallers::<
                    <rpcnet::Result<()> as ::rpcnet::private::MethodResult>::Ok,
                    <rpcnet::Result<()> as ::rpcnet::private::MethodResult>::Err,
                >(),
            )
            .probe_error()
            .with_error_printer()
    }
    impl ComputeClient<::rpcnet::private::Channel> {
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
    impl ComputeClient<::rpcnet::private::InProcessChannel> {
        /// Creates a client that calls `service` in this process, without a network. Useful in unit tests.
        #[must_use]
        pub fn in_process<S: Compute>(service: S) -> Self {
            Self::new(::rpcnet::private::in_process(ComputeServer::<S>::new(service)))
        }
    }
    impl<C: ::rpcnet::private::CallInvoker> ComputeClient<C> {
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
        /// Returns the square of `n`.
        pub async fn square(
            &self,
            n: i64,
        ) -> ::rpcnet::private::Result<i64, ::rpcnet::private::CallError<ComputeError>> {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_square(),
                ::rpcnet::private::Option::None,
                (n,),
            );
            call.await
        }
        /// Charges an account. A retry with the same request id does not charge it again.
        pub async fn charge(
            &self,
            request_id: Uuid,
            account: String,
            cents: u64,
        ) -> ::rpcnet::private::Result<
            Receipt,
            ::rpcnet::private::CallError<ComputeError>,
        > {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_charge(),
                ::rpcnet::private::Option::Some(request_id),
                (account, cents),
            );
            call.await
        }
        /// Calls [`Compute::launch`].
        pub async fn launch(
            &self,
            target: String,
        ) -> ::rpcnet::private::Result<
            <rpcnet::Result<()> as ::rpcnet::private::MethodResult>::Ok,
            ::rpcnet::private::CallError<
                <rpcnet::Result<()> as ::rpcnet::private::MethodResult>::Err,
            >,
        > {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_launch(),
                ::rpcnet::private::Option::None,
                (target,),
            );
            call.await
        }
    }
    impl<C: ::rpcnet::private::CallInvoker> ::rpcnet::private::HasSchema
    for ComputeClient<C> {
        fn service_layout() -> (
            &'static ::rpcnet::private::ServiceDescriptor,
            ::rpcnet::private::Vec<&'static ::rpcnet::private::MethodLayout>,
        ) {
            (&__RPCNET_SERVICE, __rpcnet_layouts())
        }
    }
    impl<C: ::rpcnet::private::Clone> ::rpcnet::private::Clone for ComputeClient<C> {
        fn clone(&self) -> Self {
            Self {
                stub: ::rpcnet::private::Clone::clone(&self.stub),
            }
        }
    }
    impl<C: ::rpcnet::private::Debug> ::rpcnet::private::Debug for ComputeClient<C> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_client(f, "ComputeClient", &self.stub)
        }
    }
    impl<S: Compute> ComputeServer<S> {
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
    impl<S: Compute> ::rpcnet::private::Service for ComputeServer<S> {
        fn descriptor(&self) -> &'static ::rpcnet::private::ServiceDescriptor {
            &__RPCNET_SERVICE
        }
        fn routes(self) -> ::rpcnet::private::Routes {
            let service = self.service;
            let routes = ::rpcnet::private::Routes::new(&__RPCNET_SERVICE);
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_square())
                    .with_http_status(),
                &service,
                |service, _context, (n,)| async move {
                    <S as Compute>::square(&*service, n).await
                },
            );
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_charge())
                    .with_http_status(),
                &service,
                |service, context, (account, cents)| async move {
                    let request_id = ::rpcnet::private::request_id(&context);
                    <S as Compute>::charge(&*service, request_id, account, cents).await
                },
            );
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_launch())
                    .with_http_status(),
                &service,
                |service, context, (target,)| async move {
                    <rpcnet::Result<
                        (),
                    > as ::rpcnet::private::MethodResult>::into_result(
                        <S as Compute>::launch(&*service, context, target).await,
                    )
                },
            );
            routes
        }
    }
    impl<S> ::rpcnet::private::Clone for ComputeServer<S> {
        fn clone(&self) -> Self {
            Self {
                service: ::rpcnet::private::Clone::clone(&self.service),
            }
        }
    }
    impl<S> ::rpcnet::private::Debug for ComputeServer<S> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_server(f, "ComputeServer")
        }
    }
    struct __RpcnetPrivate;
    impl<S> ::rpcnet::private::Used<ComputeClient, ComputeServer<S>>
    for __RpcnetPrivate {}
    let _: __RpcnetPrivate = __RpcnetPrivate;
};

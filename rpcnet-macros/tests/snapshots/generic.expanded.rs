pub(crate) trait Store<
    K,
    V = String,
    const N: usize = 4,
>: Audit + ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static
where
    K: Ord + StoreName<V, N>,
    Self: Sized,
{
    fn get(
        &self,
        key: K,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<Option<V>, [u8; N]>,
    > + ::rpcnet::private::Send;
}
/// A client for [`Store`]: each method sends a call to the server.
///
/// Cheap to clone. `C` is the type that sends the calls: by default a `Channel` to one server.
pub(crate) struct StoreClient<
    K,
    V = String,
    const N: usize = 4,
    C = ::rpcnet::private::Channel,
>
where
    K: Ord + StoreName<V, N>,
{
    stub: ::rpcnet::private::Stub<C>,
    types: ::rpcnet::private::PhantomData<fn() -> (K, V)>,
}
/// A service that runs an implementation of [`Store`]. Add it to a server with `ServerBuilder::service`.
pub(crate) struct StoreServer<S, K, V = String, const N: usize = 4>
where
    K: Ord + StoreName<V, N>,
{
    service: ::rpcnet::private::Arc<S>,
    types: ::rpcnet::private::PhantomData<fn() -> (K, V)>,
}
const _: () = {
    static __RPCNET_METHOD_get: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "fetch",
            "Store/fetch",
        )
        .arguments(&[("key", "K")])
        .response("Result<Option<V>, [u8; N]>");
    static __RPCNET_SERVICE: ::rpcnet::private::ServiceDescriptor = ::rpcnet::private::ServiceDescriptor::new(
        "Store",
        &[&__RPCNET_METHOD_get],
        "",
    );
    fn __rpcnet_layouts<K, V, const N: usize>() -> ::rpcnet::private::Vec<
        &'static ::rpcnet::private::MethodLayout,
    >
    where
        K: Ord + StoreName<V, N>,
        K: 'static,
        V: 'static,
        K: ::rpcnet::private::WireValue,
        Option<V>: ::rpcnet::private::WireValue,
        [u8; N]: ::rpcnet::private::WireValue,
    {
        ::rpcnet::private::Into::into([__rpcnet_method_get::<K, V, N>().layout()])
    }
    fn __rpcnet_instance<K, V, const N: usize>() -> &'static ::rpcnet::private::Instance
    where
        K: Ord + StoreName<V, N>,
        K: 'static,
        V: 'static,
        K: ::rpcnet::private::WireValue,
        Option<V>: ::rpcnet::private::WireValue,
        [u8; N]: ::rpcnet::private::WireValue,
    {
        static __RPCNET_INSTANCES: ::rpcnet::private::Instances = ::rpcnet::private::Instances::new(
            &__RPCNET_SERVICE,
        );
        __RPCNET_INSTANCES
            .get::<
                StoreClient<K, V, N>,
            >(
                const {
                    ::rpcnet::private::checked_service_name(
                        <K as StoreName<V, N>>::SERVICE,
                    )
                },
                __rpcnet_layouts::<K, V, N>,
            )
    }
    fn __rpcnet_method_get<K, V, const N: usize>() -> ::rpcnet::private::Method<
        (K,),
        Option<V>,
        [u8; N],
    >
    where
        K: Ord + StoreName<V, N>,
        K: 'static,
        V: 'static,
        K: ::rpcnet::private::WireValue,
        Option<V>: ::rpcnet::private::WireValue,
        [u8; N]: ::rpcnet::private::WireValue,
    {
        ::rpcnet::private::Method::new(
                __rpcnet_instance::<K, V, N>().method(&__RPCNET_METHOD_get),
                ::rpcnet::private::arguments_1::<K>(),
                ::rpcnet::private::response_marshallers::<Option<V>, [u8; N]>(),
            )
            .probe_error()
            .with_error_printer()
    }
    impl<K, V, const N: usize> StoreClient<K, V, N, ::rpcnet::private::Channel>
    where
        K: Ord + StoreName<V, N>,
        K: 'static,
        V: 'static,
        K: ::rpcnet::private::WireValue,
        Option<V>: ::rpcnet::private::WireValue,
        [u8; N]: ::rpcnet::private::WireValue,
    {
        /// Connects to the server at `address`.
        ///
        /// # Errors
        ///
        /// Returns an error if `address` is invalid or the connection fails.
        pub(crate) async fn connect(
            address: impl ::rpcnet::private::Into<::rpcnet::private::Address>,
        ) -> ::rpcnet::private::Result<Self, ::rpcnet::private::ConnectError> {
            let channel = ::rpcnet::private::Channel::connect(address).await?;
            ::rpcnet::private::Result::Ok(Self::new(channel))
        }
    }
    impl<K, V, const N: usize> StoreClient<K, V, N, ::rpcnet::private::InProcessChannel>
    where
        K: Ord + StoreName<V, N>,
        K: 'static,
        V: 'static,
        K: ::rpcnet::private::WireValue,
        Option<V>: ::rpcnet::private::WireValue,
        [u8; N]: ::rpcnet::private::WireValue,
    {
        /// Creates a client that calls `service` in this process, without a network. Useful in unit tests.
        #[must_use]
        pub(crate) fn in_process<S: Store<K, V, N>>(service: S) -> Self {
            Self::new(
                ::rpcnet::private::in_process(StoreServer::<S, K, V, N>::new(service)),
            )
        }
    }
    impl<K, V, const N: usize, C: ::rpcnet::private::CallInvoker> StoreClient<K, V, N, C>
    where
        K: Ord + StoreName<V, N>,
        K: 'static,
        V: 'static,
        K: ::rpcnet::private::WireValue,
        Option<V>: ::rpcnet::private::WireValue,
        [u8; N]: ::rpcnet::private::WireValue,
    {
        /// Creates a client that sends its calls through `channel`: a `Channel` to one server, a client of a
        /// cluster, or any other `CallInvoker`.
        #[must_use]
        pub(crate) fn new(channel: C) -> Self {
            Self {
                stub: ::rpcnet::private::Stub::new(channel),
                types: ::rpcnet::private::PhantomData,
            }
        }
        /// Returns a copy of this client with other call options, such as a timeout. Options that are not set in
        /// `options` keep their value.
        #[must_use]
        pub(crate) fn with(&self, options: ::rpcnet::private::CallOptions) -> Self {
            Self {
                stub: ::rpcnet::private::Stub::with(&self.stub, options),
                types: ::rpcnet::private::PhantomData,
            }
        }
        /// Calls [`Store::get`].
        pub(crate) async fn get(
            &self,
            key: K,
        ) -> ::rpcnet::private::Result<
            Option<V>,
            ::rpcnet::private::CallError<[u8; N]>,
        > {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_get::<K, V, N>(),
                ::rpcnet::private::Option::None,
                (key,),
            );
            call.await
        }
    }
    impl<
        K,
        V,
        const N: usize,
        C: ::rpcnet::private::CallInvoker,
    > ::rpcnet::private::HasSchema for StoreClient<K, V, N, C>
    where
        K: Ord + StoreName<V, N>,
        K: 'static,
        V: 'static,
        K: ::rpcnet::private::WireValue,
        Option<V>: ::rpcnet::private::WireValue,
        [u8; N]: ::rpcnet::private::WireValue,
    {
        fn service_layout() -> (
            &'static ::rpcnet::private::ServiceDescriptor,
            ::rpcnet::private::Vec<&'static ::rpcnet::private::MethodLayout>,
        ) {
            (__rpcnet_instance::<K, V, N>().service(), __rpcnet_layouts::<K, V, N>())
        }
    }
    impl<K, V, const N: usize, C: ::rpcnet::private::Clone> ::rpcnet::private::Clone
    for StoreClient<K, V, N, C>
    where
        K: Ord + StoreName<V, N>,
    {
        fn clone(&self) -> Self {
            Self {
                stub: ::rpcnet::private::Clone::clone(&self.stub),
                types: ::rpcnet::private::PhantomData,
            }
        }
    }
    impl<K, V, const N: usize, C: ::rpcnet::private::Debug> ::rpcnet::private::Debug
    for StoreClient<K, V, N, C>
    where
        K: Ord + StoreName<V, N>,
    {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_client(f, "StoreClient", &self.stub)
        }
    }
    impl<S: Store<K, V, N>, K, V, const N: usize> StoreServer<S, K, V, N>
    where
        K: Ord + StoreName<V, N>,
    {
        /// Creates a service from an implementation of the trait.
        #[must_use]
        pub(crate) fn new(service: S) -> Self {
            Self::from_arc(::rpcnet::private::Arc::new(service))
        }
        /// Creates a service from an implementation that is shared with other code.
        #[must_use]
        pub(crate) fn from_arc(service: ::rpcnet::private::Arc<S>) -> Self {
            Self {
                service,
                types: ::rpcnet::private::PhantomData,
            }
        }
    }
    impl<S: Store<K, V, N>, K, V, const N: usize> ::rpcnet::private::Service
    for StoreServer<S, K, V, N>
    where
        K: Ord + StoreName<V, N>,
        K: 'static,
        V: 'static,
        K: ::rpcnet::private::WireValue,
        Option<V>: ::rpcnet::private::WireValue,
        [u8; N]: ::rpcnet::private::WireValue,
    {
        fn descriptor(&self) -> &'static ::rpcnet::private::ServiceDescriptor {
            __rpcnet_instance::<K, V, N>().service()
        }
        fn routes(self) -> ::rpcnet::private::Routes {
            let service = self.service;
            let routes = ::rpcnet::private::Routes::new(
                __rpcnet_instance::<K, V, N>().service(),
            );
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_get::<K, V, N>())
                    .with_http_status(),
                &service,
                |service, _context, (key,)| async move {
                    <S as Store<K, V, N>>::get(&*service, key).await
                },
            );
            routes
        }
    }
    impl<S, K, V, const N: usize> ::rpcnet::private::Clone for StoreServer<S, K, V, N>
    where
        K: Ord + StoreName<V, N>,
    {
        fn clone(&self) -> Self {
            Self {
                service: ::rpcnet::private::Clone::clone(&self.service),
                types: ::rpcnet::private::PhantomData,
            }
        }
    }
    impl<S, K, V, const N: usize> ::rpcnet::private::Debug for StoreServer<S, K, V, N>
    where
        K: Ord + StoreName<V, N>,
    {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_server(f, "StoreServer")
        }
    }
    struct __RpcnetPrivate;
    impl<
        S,
        K,
        V,
        const N: usize,
    > ::rpcnet::private::Used<StoreClient<K, V, N>, StoreServer<S, K, V, N>>
    for __RpcnetPrivate
    where
        K: Ord + StoreName<V, N>,
    {}
    let _: __RpcnetPrivate = __RpcnetPrivate;
};

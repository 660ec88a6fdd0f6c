pub trait Feed: ::rpcnet::private::Send + ::rpcnet::private::Sync + 'static {
    /// Streams all changes from now on.
    fn watch(
        &self,
        prefix: String,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<Streaming<Change>, FeedError>,
    > + ::rpcnet::private::Send;
    fn upload(
        &self,
        name: String,
        parts: Streaming<Bytes>,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<Digest, FeedError>,
    > + ::rpcnet::private::Send;
    /// Bidirectional streaming with an alias of `Result`.
    fn chat(
        &self,
        ctx: Context,
        lines: Streaming<Line>,
    ) -> impl ::rpcnet::private::Future<
        Output = FeedResult<Streaming<Line>>,
    > + ::rpcnet::private::Send;
    fn publish(
        &self,
        change: Change,
    ) -> impl ::rpcnet::private::Future<
        Output = Result<(), FeedError>,
    > + ::rpcnet::private::Send;
    /// Blocks its thread.
    fn hash(&self, ctx: Context, data: Bytes) -> Result<Digest, FeedError>;
}
/// A client for [`Feed`]: each method sends a call to the server.
///
/// Cheap to clone. `C` is the type that sends the calls: by default a `Channel` to one server.
pub struct FeedClient<C = ::rpcnet::private::Channel> {
    stub: ::rpcnet::private::Stub<C>,
}
/// A service that runs an implementation of [`Feed`]. Add it to a server with `ServerBuilder::service`.
pub struct FeedServer<S> {
    service: ::rpcnet::private::Arc<S>,
}
const _: () = {
    static __RPCNET_METHOD_watch: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "watch",
            "feed.v1/watch",
        )
        .kind(::rpcnet::private::CallKind::ServerStreaming)
        .idempotency(::rpcnet::private::Idempotency::Read)
        .timeout(::rpcnet::private::Duration::from_secs(60))
        .arguments(&[("prefix", "String")])
        .response("Result<Streaming<Change>, FeedError>")
        .docs("Streams all changes from now on.")
        .in_service(__rpcnet_layouts);
    static __RPCNET_METHOD_upload: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "upload",
            "feed.v1/upload",
        )
        .kind(::rpcnet::private::CallKind::ClientStreaming)
        .arguments(&[("name", "String"), ("parts", "Streaming<Bytes>")])
        .stream_argument(1)
        .response("Result<Digest, FeedError>")
        .in_service(__rpcnet_layouts);
    static __RPCNET_METHOD_chat: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "chat",
            "feed.v1/chat",
        )
        .kind(::rpcnet::private::CallKind::Bidirectional)
        .aliases(&["feed.v1/talk"])
        .arguments(&[("lines", "Streaming<Line>")])
        .stream_argument(0)
        .response("FeedResult<Streaming<Line>>")
        .docs("Bidirectional streaming with an alias of `Result`.")
        .in_service(__rpcnet_layouts);
    static __RPCNET_METHOD_publish: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "publish",
            "feed.v1/publish",
        )
        .idempotency(::rpcnet::private::Idempotency::Keyed)
        .no_cancel()
        .arguments(&[("change", "Change")])
        .response("Result<(), FeedError>")
        .in_service(__rpcnet_layouts);
    static __RPCNET_METHOD_hash: ::rpcnet::private::MethodDescriptor = ::rpcnet::private::MethodDescriptor::new(
            "hash",
            "feed.v1/hash",
        )
        .timeout(::rpcnet::private::Duration::from_millis(250))
        .blocking()
        .arguments(&[("data", "Bytes")])
        .response("Result<Digest, FeedError>")
        .docs("Blocks its thread.")
        .in_service(__rpcnet_layouts);
    static __RPCNET_SERVICE: ::rpcnet::private::ServiceDescriptor = ::rpcnet::private::ServiceDescriptor::new(
        "feed.v1",
        &[
            &__RPCNET_METHOD_watch,
            &__RPCNET_METHOD_upload,
            &__RPCNET_METHOD_chat,
            &__RPCNET_METHOD_publish,
            &__RPCNET_METHOD_hash,
        ],
        "",
    );
    fn __rpcnet_layouts() -> ::rpcnet::private::Vec<
        &'static ::rpcnet::private::MethodLayout,
    > {
        ::rpcnet::private::Into::into([
            __rpcnet_method_watch().layout(),
            __rpcnet_method_upload().layout(),
            __rpcnet_method_chat().layout(),
            __rpcnet_method_publish().layout(),
            __rpcnet_method_hash().layout(),
        ])
    }
    fn __rpcnet_method_watch() -> ::rpcnet::private::Method<
        (String,),
        Streaming<Change>,
        FeedError,
    > {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_watch,
                ::rpcnet::private::arguments_1::<String>(),
                ::rpcnet::private::streaming_response_marshallers::<Change, FeedError>(),
            )
            .probe_error()
            .with_error_printer()
    }
    fn __rpcnet_method_upload() -> ::rpcnet::private::Method<
        ((String,), ::rpcnet::private::Streaming<Bytes>),
        Digest,
        FeedError,
    > {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_upload,
                ::rpcnet::private::upload_1::<String, Bytes>(),
                ::rpcnet::private::response_marshallers::<Digest, FeedError>(),
            )
            .probe_error()
            .with_error_printer()
    }
    fn __rpcnet_method_chat() -> ::rpcnet::private::Method<
        ((), ::rpcnet::private::Streaming<Line>),
        ::rpcnet::private::Streaming<
            <FeedResult<
                Streaming<Line>,
            > as ::rpcnet::private::StreamingMethodResult>::Item,
        >,
        <FeedResult<Streaming<Line>> as ::rpcnet::private::StreamingMethodResult>::Err,
    > {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_chat,
                ::rpcnet::private::upload_0::<Line>(),
                ::rpcnet::private::streaming_response_marshallers::<
                    <FeedResult<
                        Streaming<Line>,
                    > as ::rpcnet::private::StreamingMethodResult>::Item,
                    <FeedResult<
                        Streaming<Line>,
                    > as ::rpcnet::private::StreamingMethodResult>::Err,
                >(),
            )
            .probe_error()
            .with_error_printer()
    }
    fn __rpcnet_method_publish() -> ::rpcnet::private::Method<(Change,), (), FeedError> {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_publish,
                ::rpcnet::private::arguments_1::<Change>(),
                ::rpcnet::private::response_marshallers::<(), FeedError>(),
            )
            .probe_error()
            .with_error_printer()
    }
    fn __rpcnet_method_hash() -> ::rpcnet::private::Method<(Bytes,), Digest, FeedError> {
        ::rpcnet::private::Method::new(
                &__RPCNET_METHOD_hash,
                ::rpcnet::private::arguments_1::<Bytes>(),
                ::rpcnet::private::response_marshallers::<Digest, FeedError>(),
            )
            .probe_error()
            .with_error_printer()
    }
    impl FeedClient<::rpcnet::private::Channel> {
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
    impl FeedClient<::rpcnet::private::InProcessChannel> {
        /// Creates a client that calls `service` in this process, without a network. Useful in unit tests.
        #[must_use]
        pub fn in_process<S: Feed>(service: S) -> Self {
            Self::new(::rpcnet::private::in_process(FeedServer::<S>::new(service)))
        }
    }
    impl<C: ::rpcnet::private::CallInvoker> FeedClient<C> {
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
        /// Streams all changes from now on.
        pub async fn watch(
            &self,
            prefix: String,
        ) -> ::rpcnet::private::Result<
            Streaming<Change>,
            ::rpcnet::private::CallError<FeedError>,
        > {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_watch(),
                ::rpcnet::private::Option::None,
                (prefix,),
            );
            call.await
        }
        /// Calls [`Feed::upload`].
        pub async fn upload(
            &self,
            name: String,
            parts: Streaming<Bytes>,
        ) -> ::rpcnet::private::Result<Digest, ::rpcnet::private::CallError<FeedError>> {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_upload(),
                ::rpcnet::private::Option::None,
                ((name,), parts),
            );
            call.await
        }
        /// Bidirectional streaming with an alias of `Result`.
        pub async fn chat(
            &self,
            lines: Streaming<Line>,
        ) -> ::rpcnet::private::Result<
            ::rpcnet::private::Streaming<
                <FeedResult<
                    Streaming<Line>,
                > as ::rpcnet::private::StreamingMethodResult>::Item,
            >,
            ::rpcnet::private::CallError<
                <FeedResult<
                    Streaming<Line>,
                > as ::rpcnet::private::StreamingMethodResult>::Err,
            >,
        > {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_chat(),
                ::rpcnet::private::Option::None,
                ((), lines),
            );
            call.await
        }
        /// Calls [`Feed::publish`].
        pub async fn publish(
            &self,
            change: Change,
        ) -> ::rpcnet::private::Result<(), ::rpcnet::private::CallError<FeedError>> {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_publish(),
                ::rpcnet::private::Option::None,
                (change,),
            );
            call.await
        }
        /// Blocks its thread.
        pub async fn hash(
            &self,
            data: Bytes,
        ) -> ::rpcnet::private::Result<Digest, ::rpcnet::private::CallError<FeedError>> {
            let call = ::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_hash(),
                ::rpcnet::private::Option::None,
                (data,),
            );
            call.await
        }
    }
    impl<C: ::rpcnet::private::CallInvoker> ::rpcnet::private::HasSchema
    for FeedClient<C> {
        fn service_layout() -> (
            &'static ::rpcnet::private::ServiceDescriptor,
            ::rpcnet::private::Vec<&'static ::rpcnet::private::MethodLayout>,
        ) {
            (&__RPCNET_SERVICE, __rpcnet_layouts())
        }
    }
    impl<C: ::rpcnet::private::Clone> ::rpcnet::private::Clone for FeedClient<C> {
        fn clone(&self) -> Self {
            Self {
                stub: ::rpcnet::private::Clone::clone(&self.stub),
            }
        }
    }
    impl<C: ::rpcnet::private::Debug> ::rpcnet::private::Debug for FeedClient<C> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_client(f, "FeedClient", &self.stub)
        }
    }
    impl<S: Feed> FeedServer<S> {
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
    impl<S: Feed> ::rpcnet::private::Service for FeedServer<S> {
        fn descriptor(&self) -> &'static ::rpcnet::private::ServiceDescriptor {
            &__RPCNET_SERVICE
        }
        fn routes(self) -> ::rpcnet::private::Routes {
            let service = self.service;
            let routes = ::rpcnet::private::Routes::new(&__RPCNET_SERVICE);
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_watch())
                    .with_http_status(),
                &service,
                |service, _context, (prefix,)| async move {
                    <S as Feed>::watch(&*service, prefix).await
                },
            );
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_upload())
                    .with_http_status(),
                &service,
                |service, _context, ((name,), parts)| async move {
                    <S as Feed>::upload(&*service, name, parts).await
                },
            );
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_chat())
                    .with_http_status(),
                &service,
                |service, context, ((), lines)| async move {
                    <FeedResult<
                        Streaming<Line>,
                    > as ::rpcnet::private::StreamingMethodResult>::into_result(
                        <S as Feed>::chat(&*service, context, lines).await,
                    )
                },
            );
            let routes = ::rpcnet::private::Routes::method(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_publish())
                    .with_http_status(),
                &service,
                |service, _context, (change,)| async move {
                    <S as Feed>::publish(&*service, change).await
                },
            );
            let routes = ::rpcnet::private::Routes::blocking(
                routes,
                ::rpcnet::private::HttpStatusProbe(__rpcnet_method_hash())
                    .with_http_status(),
                &service,
                |service, context, (data,)| {
                    <S as Feed>::hash(&*service, context, data)
                },
            );
            routes
        }
    }
    impl<S> ::rpcnet::private::Clone for FeedServer<S> {
        fn clone(&self) -> Self {
            Self {
                service: ::rpcnet::private::Clone::clone(&self.service),
            }
        }
    }
    impl<S> ::rpcnet::private::Debug for FeedServer<S> {
        fn fmt(
            &self,
            f: &mut ::rpcnet::private::Formatter<'_>,
        ) -> ::rpcnet::private::fmt::Result {
            ::rpcnet::private::debug_server(f, "FeedServer")
        }
    }
    struct __RpcnetPrivate;
    impl<S> ::rpcnet::private::Used<FeedClient, FeedServer<S>> for __RpcnetPrivate {}
    let _: __RpcnetPrivate = __RpcnetPrivate;
};

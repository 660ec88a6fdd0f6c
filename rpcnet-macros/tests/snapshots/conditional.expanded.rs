#[cfg(feature = "shapes")]
trait Shapes: crate::vendored::rpcnet::private::Send + crate::vendored::rpcnet::private::Sync + 'static {
    #[cfg(unix)]
    fn area(
        &self,
        shape: Shape,
    ) -> impl crate::vendored::rpcnet::private::Future<
        Output = Result<f64, Error>,
    > + crate::vendored::rpcnet::private::Send;
    #[cfg(not(unix))]
    #[deprecated = "use the method for Unix"]
    fn area(
        &self,
        shape: Shape,
        scale: f64,
    ) -> impl crate::vendored::rpcnet::private::Future<
        Output = Result<f64, Error>,
    > + crate::vendored::rpcnet::private::Send;
    fn r#type(&self, r#struct: u8) -> impl Future<Output = ShapeResult> + Send;
    fn twice(
        &self,
        mut n: u8,
    ) -> impl crate::vendored::rpcnet::private::Future<
        Output = ShapeResult,
    > + crate::vendored::rpcnet::private::Send {
        async move {
            n *= 2;
            Ok(n)
        }
    }
}
/// A client for [`Shapes`]: each method sends a call to the server.
///
/// Cheap to clone. `C` is the type that sends the calls: by default a `Channel` to one server.
#[cfg(feature = "shapes")]
struct ShapesClient<C = crate::vendored::rpcnet::private::Channel> {
    stub: crate::vendored::rpcnet::private::Stub<C>,
}
/// A service that runs an implementation of [`Shapes`]. Add it to a server with `ServerBuilder::service`.
#[cfg(feature = "shapes")]
struct ShapesServer<S> {
    service: crate::vendored::rpcnet::private::Arc<S>,
}
#[cfg(feature = "shapes")]
#[cfg_attr(all(not(unix)), allow(deprecated))]
const _: () = {
    #[cfg(unix)]
    static __RPCNET_METHOD_area: crate::vendored::rpcnet::private::MethodDescriptor = crate::vendored::rpcnet::private::MethodDescriptor::new(
            "area",
            "Shapes/area",
        )
        .arguments(&[("shape", "Shape")])
        .response("Result<f64, Error>")
        .in_service(__rpcnet_layouts);
    #[cfg(not(unix))]
    static __RPCNET_METHOD_area: crate::vendored::rpcnet::private::MethodDescriptor = crate::vendored::rpcnet::private::MethodDescriptor::new(
            "area",
            "Shapes/area",
        )
        .arguments(&[("shape", "Shape"), ("scale", "f64")])
        .response("Result<f64, Error>")
        .in_service(__rpcnet_layouts);
    static __RPCNET_METHOD_type: crate::vendored::rpcnet::private::MethodDescriptor = crate::vendored::rpcnet::private::MethodDescriptor::new(
            "type",
            "Shapes/type",
        )
        .arguments(&[("struct", "u8")])
        .response("ShapeResult")
        .in_service(__rpcnet_layouts);
    static __RPCNET_METHOD_twice: crate::vendored::rpcnet::private::MethodDescriptor = crate::vendored::rpcnet::private::MethodDescriptor::new(
            "twice",
            "Shapes/twice",
        )
        .arguments(&[("n", "u8")])
        .response("ShapeResult")
        .in_service(__rpcnet_layouts);
    static __RPCNET_SERVICE: crate::vendored::rpcnet::private::ServiceDescriptor = crate::vendored::rpcnet::private::ServiceDescriptor::new(
        "Shapes",
        &[
            #[cfg(unix)]
            &__RPCNET_METHOD_area,
            #[cfg(not(unix))]
            &__RPCNET_METHOD_area,
            &__RPCNET_METHOD_type,
            &__RPCNET_METHOD_twice,
        ],
        "",
    );
    fn __rpcnet_layouts() -> crate::vendored::rpcnet::private::Vec<
        &'static crate::vendored::rpcnet::private::MethodLayout,
    > {
        crate::vendored::rpcnet::private::Into::into([
            #[cfg(unix)]
            __rpcnet_method_area().layout(),
            #[cfg(not(unix))]
            __rpcnet_method_area().layout(),
            __rpcnet_method_type().layout(),
            __rpcnet_method_twice().layout(),
        ])
    }
    #[cfg(unix)]
    fn __rpcnet_method_area() -> crate::vendored::rpcnet::private::Method<
        (Shape,),
        f64,
        Error,
    > {
        crate::vendored::rpcnet::private::Method::new(
                &__RPCNET_METHOD_area,
                crate::vendored::rpcnet::private::arguments_1::<Shape>(),
                crate::vendored::rpcnet::private::response_marshallers::<f64, Error>(),
            )
            .probe_error()
            .with_error_printer()
    }
    #[cfg(not(unix))]
    fn __rpcnet_method_area() -> crate::vendored::rpcnet::private::Method<
        (Shape, f64),
        f64,
        Error,
    > {
        crate::vendored::rpcnet::private::Method::new(
                &__RPCNET_METHOD_area,
                crate::vendored::rpcnet::private::arguments_2::<Shape, f64>(),
                crate::vendored::rpcnet::private::response_marshallers::<f64, Error>(),
            )
            .probe_error()
            .with_error_printer()
    }
    fn __rpcnet_method_type() -> crate::vendored::rpcnet::private::Method<
        (u8,),
        <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Ok,
        <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Err,
    > {
        crate::vendored::rpcnet::private::Method::new(
                &__RPCNET_METHOD_type,
                crate::vendored::rpcnet::private::arguments_1::<u8>(),
                crate::vendored::rpcnet::private::response_marshallers::<
                    <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Ok,
                    <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Err,
                >(),
            )
            .probe_error()
            .with_error_printer()
    }
    fn __rpcnet_method_twice() -> crate::vendored::rpcnet::private::Method<
        (u8,),
        <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Ok,
        <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Err,
    > {
        crate::vendored::rpcnet::private::Method::new(
                &__RPCNET_METHOD_twice,
                crate::vendored::rpcnet::private::arguments_1::<u8>(),
                crate::vendored::rpcnet::private::response_marshallers::<
                    <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Ok,
                    <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Err,
                >(),
            )
            .probe_error()
            .with_error_printer()
    }
    impl ShapesClient<crate::vendored::rpcnet::private::Channel> {
        /// Connects to the server at `address`.
        ///
        /// # Errors
        ///
        /// Returns an error if `address` is invalid or the connection fails.
        async fn connect(
            address: impl crate::vendored::rpcnet::private::Into<
                crate::vendored::rpcnet::private::Address,
            >,
        ) -> crate::vendored::rpcnet::private::Result<
            Self,
            crate::vendored::rpcnet::private::ConnectError,
        > {
            let channel = crate::vendored::rpcnet::private::Channel::connect(address)
                .await?;
            crate::vendored::rpcnet::private::Result::Ok(Self::new(channel))
        }
    }
    impl ShapesClient<crate::vendored::rpcnet::private::InProcessChannel> {
        /// Creates a client that calls `service` in this process, without a network. Useful in unit tests.
        #[must_use]
        fn in_process<S: Shapes>(service: S) -> Self {
            Self::new(
                crate::vendored::rpcnet::private::in_process(
                    ShapesServer::<S>::new(service),
                ),
            )
        }
    }
    #[cfg(feature = "shapes")]
    impl<C: crate::vendored::rpcnet::private::CallInvoker> ShapesClient<C> {
        /// Creates a client that sends its calls through `channel`: a `Channel` to one server, a client of a
        /// cluster, or any other `CallInvoker`.
        #[must_use]
        fn new(channel: C) -> Self {
            Self {
                stub: crate::vendored::rpcnet::private::Stub::new(channel),
            }
        }
        /// Returns a copy of this client with other call options, such as a timeout. Options that are not set in
        /// `options` keep their value.
        #[must_use]
        fn with(&self, options: crate::vendored::rpcnet::private::CallOptions) -> Self {
            Self {
                stub: crate::vendored::rpcnet::private::Stub::with(&self.stub, options),
            }
        }
        #[cfg(unix)]
        /// Calls [`Shapes::area`].
        async fn area(
            &self,
            shape: Shape,
        ) -> crate::vendored::rpcnet::private::Result<
            f64,
            crate::vendored::rpcnet::private::CallError<Error>,
        > {
            let call = crate::vendored::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_area(),
                crate::vendored::rpcnet::private::Option::None,
                (shape,),
            );
            call.await
        }
        #[cfg(not(unix))]
        #[deprecated = "use the method for Unix"]
        /// Calls [`Shapes::area`].
        async fn area(
            &self,
            shape: Shape,
            scale: f64,
        ) -> crate::vendored::rpcnet::private::Result<
            f64,
            crate::vendored::rpcnet::private::CallError<Error>,
        > {
            let call = crate::vendored::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_area(),
                crate::vendored::rpcnet::private::Option::None,
                (shape, scale),
            );
            call.await
        }
        /// Calls [`Shapes::r#type`].
        async fn r#type(
            &self,
            r#struct: u8,
        ) -> crate::vendored::rpcnet::private::Result<
            <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Ok,
            crate::vendored::rpcnet::private::CallError<
                <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Err,
            >,
        > {
            let call = crate::vendored::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_type(),
                crate::vendored::rpcnet::private::Option::None,
                (r#struct,),
            );
            call.await
        }
        /// Calls [`Shapes::twice`].
        async fn twice(
            &self,
            n: u8,
        ) -> crate::vendored::rpcnet::private::Result<
            <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Ok,
            crate::vendored::rpcnet::private::CallError<
                <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::Err,
            >,
        > {
            let call = crate::vendored::rpcnet::private::Stub::call(
                &self.stub,
                __rpcnet_method_twice(),
                crate::vendored::rpcnet::private::Option::None,
                (n,),
            );
            call.await
        }
    }
    impl<
        C: crate::vendored::rpcnet::private::CallInvoker,
    > crate::vendored::rpcnet::private::HasSchema for ShapesClient<C> {
        fn service_layout() -> (
            &'static crate::vendored::rpcnet::private::ServiceDescriptor,
            crate::vendored::rpcnet::private::Vec<
                &'static crate::vendored::rpcnet::private::MethodLayout,
            >,
        ) {
            (&__RPCNET_SERVICE, __rpcnet_layouts())
        }
    }
    impl<
        C: crate::vendored::rpcnet::private::Clone,
    > crate::vendored::rpcnet::private::Clone for ShapesClient<C> {
        fn clone(&self) -> Self {
            Self {
                stub: crate::vendored::rpcnet::private::Clone::clone(&self.stub),
            }
        }
    }
    impl<
        C: crate::vendored::rpcnet::private::Debug,
    > crate::vendored::rpcnet::private::Debug for ShapesClient<C> {
        fn fmt(
            &self,
            f: &mut crate::vendored::rpcnet::private::Formatter<'_>,
        ) -> crate::vendored::rpcnet::private::fmt::Result {
            crate::vendored::rpcnet::private::debug_client(f, "ShapesClient", &self.stub)
        }
    }
    impl<S: Shapes> ShapesServer<S> {
        /// Creates a service from an implementation of the trait.
        #[must_use]
        fn new(service: S) -> Self {
            Self::from_arc(crate::vendored::rpcnet::private::Arc::new(service))
        }
        /// Creates a service from an implementation that is shared with other code.
        #[must_use]
        fn from_arc(service: crate::vendored::rpcnet::private::Arc<S>) -> Self {
            Self { service }
        }
    }
    impl<S: Shapes> crate::vendored::rpcnet::private::Service for ShapesServer<S> {
        fn descriptor(
            &self,
        ) -> &'static crate::vendored::rpcnet::private::ServiceDescriptor {
            &__RPCNET_SERVICE
        }
        fn routes(self) -> crate::vendored::rpcnet::private::Routes {
            let service = self.service;
            let routes = crate::vendored::rpcnet::private::Routes::new(
                &__RPCNET_SERVICE,
            );
            #[cfg(unix)]
            let routes = crate::vendored::rpcnet::private::Routes::method(
                routes,
                crate::vendored::rpcnet::private::HttpStatusProbe(__rpcnet_method_area())
                    .with_http_status(),
                &service,
                |service, _context, (shape,)| async move {
                    <S as Shapes>::area(&*service, shape).await
                },
            );
            #[cfg(not(unix))]
            let routes = crate::vendored::rpcnet::private::Routes::method(
                routes,
                crate::vendored::rpcnet::private::HttpStatusProbe(__rpcnet_method_area())
                    .with_http_status(),
                &service,
                |service, _context, (shape, scale)| async move {
                    <S as Shapes>::area(&*service, shape, scale).await
                },
            );
            let routes = crate::vendored::rpcnet::private::Routes::method(
                routes,
                crate::vendored::rpcnet::private::HttpStatusProbe(__rpcnet_method_type())
                    .with_http_status(),
                &service,
                |service, _context, (r#struct,)| async move {
                    <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::into_result(
                        <S as Shapes>::r#type(&*service, r#struct).await,
                    )
                },
            );
            let routes = crate::vendored::rpcnet::private::Routes::method(
                routes,
                crate::vendored::rpcnet::private::HttpStatusProbe(
                        __rpcnet_method_twice(),
                    )
                    .with_http_status(),
                &service,
                |service, _context, (n,)| async move {
                    <ShapeResult as crate::vendored::rpcnet::private::MethodResult>::into_result(
                        <S as Shapes>::twice(&*service, n).await,
                    )
                },
            );
            routes
        }
    }
    impl<S> crate::vendored::rpcnet::private::Clone for ShapesServer<S> {
        fn clone(&self) -> Self {
            Self {
                service: crate::vendored::rpcnet::private::Clone::clone(&self.service),
            }
        }
    }
    impl<S> crate::vendored::rpcnet::private::Debug for ShapesServer<S> {
        fn fmt(
            &self,
            f: &mut crate::vendored::rpcnet::private::Formatter<'_>,
        ) -> crate::vendored::rpcnet::private::fmt::Result {
            crate::vendored::rpcnet::private::debug_server(f, "ShapesServer")
        }
    }
    struct __RpcnetPrivate;
    impl<S> crate::vendored::rpcnet::private::Used<ShapesClient, ShapesServer<S>>
    for __RpcnetPrivate {}
    let _: __RpcnetPrivate = __RpcnetPrivate;
};

//! Shell. A Tower layer that puts a timeout on every request to the API server.
//!
//! The API server, or a load balancer in front of it, may accept a request and never respond. That
//! would block the caller forever, so every client uses this layer.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::{Body, Bytes};
use hyper::{Request, Response};
use tower::{BoxError, Layer, Service};

/// Timeout from sending a request to the last byte of the response, including the client's retries.
/// For a watch it covers only the response headers; the caller must detect an idle stream.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A request timed out. It may still have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no response within {} s", .0.as_secs_f32())]
pub struct RequestTimedOut(pub Duration);

/// Wraps a client's service in a [`TimeLimit`].
#[derive(Clone, Copy, Debug)]
pub struct TimeLimitLayer(Duration);

impl Default for TimeLimitLayer {
    fn default() -> Self {
        Self(REQUEST_TIMEOUT)
    }
}

impl<S> Layer<S> for TimeLimitLayer {
    type Service = TimeLimit<S>;

    fn layer(&self, inner: S) -> TimeLimit<S> {
        TimeLimit { inner, limit: self.0 }
    }
}

/// A service that fails with [`RequestTimedOut`] if the inner service does not respond in time.
#[derive(Clone, Debug)]
pub struct TimeLimit<S> {
    inner: S,
    limit: Duration,
}

impl<S, Q, B> Service<Request<Q>> for TimeLimit<S>
where
    S: Service<Request<Q>, Response = Response<B>, Error: Into<BoxError>, Future: Send + 'static>,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Either<B, Full<Bytes>>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        let query = request.uri().query().unwrap_or_default();
        let is_watch = query.split('&').any(|one| one == "watch=true");
        let response = self.inner.call(request);
        let limit = self.limit;
        let complete = async move {
            let (head, body) = response.await.map_err(Into::into)?.into_parts();
            let body = if is_watch {
                Either::Left(body)
            } else {
                Either::Right(Full::new(body.collect().await.map_err(Into::into)?.to_bytes()))
            };
            Ok(Response::from_parts(head, body))
        };
        Box::pin(async move {
            tokio::time::timeout(limit, complete)
                .await
                .unwrap_or_else(|_| Err(RequestTimedOut(limit).into()))
        })
    }
}

#[cfg(test)]
mod tests {

    use futures_util::{StreamExt as _, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use kube::client::ClientBuilder;
    use kube::{Client, Error};
    use tower::service_fn;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(20);

    /// A client of an API server that either never responds or never finishes the response body.
    fn client(responds: bool) -> Client {
        let service = service_fn(move |_: Request<kube::client::Body>| async move {
            if !responds {
                std::future::pending::<()>().await;
            }
            let line = Ok::<_, !>(Frame::data(Bytes::from_static(b"{}\n")));
            let body = StreamBody::new(stream::iter([line]).chain(stream::pending()));
            Ok::<_, !>(Response::new(body))
        });
        ClientBuilder::new(service, "default").with_layer(&TimeLimitLayer(LIMIT)).build()
    }

    fn get(path: &str) -> Request<Vec<u8>> {
        Request::get(path).body(Vec::new()).unwrap()
    }

    #[tokio::test]
    async fn missing_response_and_endless_body_time_out() {
        for responds in [false, true] {
            let result = client(responds).request_text(get("/api/v1/pods")).await;
            let Err(Error::Service(error)) = result else { panic!("{result:?}") };
            assert_eq!(error.downcast_ref(), Some(&RequestTimedOut(LIMIT)));
        }
    }

    #[tokio::test]
    async fn watch_times_out_only_before_its_headers() {
        let watch = "/api/v1/pods?limit=5&watch=true";
        let request = || get(watch).map(Into::into);
        assert!(client(false).send(request()).await.is_err());
        let mut body = client(true).send(request()).await.unwrap().into_body();
        assert!(body.frame().await.unwrap().is_ok());
        let silent = tokio::time::timeout(LIMIT * 3, body.frame()).await;
        assert!(silent.is_err(), "{silent:?}");
    }
}

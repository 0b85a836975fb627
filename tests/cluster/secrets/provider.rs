//! Secret provider for tests. It runs next to a manager, like the providers of users, and the test determines its
//! responses.

use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use system::shutdown::BackgroundTasks;
use tokio::net::UnixListener;

/// Function that returns the response to a request.
pub type RespondFn = Arc<dyn Fn(&Value) -> Value + Send + Sync>;

pub struct Provider {
    requests: Arc<Mutex<Vec<Value>>>,
    respond: Arc<Mutex<RespondFn>>,
    tasks: BackgroundTasks,
}

impl Provider {
    /// Starts a provider for `driver`, on the socket that a node with this state folder connects to.
    pub fn start(state_folder: &Path, driver: &str, says: RespondFn) -> Provider {
        let folder = state_folder.join("secret-drivers");
        std::fs::create_dir_all(&folder).unwrap();
        let socket = folder.join(format!("{driver}.sock"));
        let _ = std::fs::remove_file(&socket);
        let listener = UnixListener::bind(socket).unwrap();
        let provider = Provider {
            requests: Arc::default(),
            respond: Arc::new(Mutex::new(says)),
            tasks: BackgroundTasks::new(),
        };
        let (asked, says, tasks) =
            (provider.requests.clone(), provider.respond.clone(), provider.tasks.clone());
        provider.tasks.spawn_until_stopped(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (asked, says) = (asked.clone(), says.clone());
                let serve = service_fn(move |request: Request<Incoming>| {
                    let (asked, says) = (asked.clone(), says.clone());
                    async move {
                        assert_eq!(request.uri().path(), "/SecretProvider.GetSecret");
                        let body = request.into_body().collect().await?.to_bytes();
                        let body: Value = serde_json::from_slice(&body).unwrap();
                        let says = says.lock().unwrap().clone();
                        let answer = says(&body).to_string();
                        asked.lock().unwrap().push(body);
                        Ok::<_, hyper::Error>(Response::new(Full::new(Bytes::from(answer))))
                    }
                });
                tasks.spawn_until_stopped(async move {
                    let serving = hyper::server::conn::http1::Builder::new();
                    let _ = serving.serve_connection(TokioIo::new(stream), serve).await;
                });
            }
        });
        provider
    }

    /// Replaces the function that returns the responses.
    pub fn set_response(&self, says: RespondFn) {
        *self.respond.lock().unwrap() = says;
    }

    /// Returns all requests so far.
    pub fn requests(&self) -> Vec<Value> {
        self.requests.lock().unwrap().clone()
    }

    pub async fn stop(self) {
        self.tasks.stop().await;
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

//! Runs a simulated cluster of three nodes in real time, for tests that run the programs of its pods themselves.
//!
//! It prints the address of its API server. Its argument is a folder that the test writes:
//!
//! - `jwks.json` has the public keys of the test's ServiceAccount tokens.
//! - `ready/POD` exists while the pod with this name is ready.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs};

use annulus_fake_kubernetes::Cluster;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

const STEP_INTERVAL: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = PathBuf::from(env::args_os().nth(1).ok_or("usage: api_server FOLDER")?);
    let keys: Value = serde_json::from_slice(&fs::read(folder.join("jwks.json"))?)?;
    let cluster = Cluster::with_nodes(1, 3);
    cluster.set_ready(move |pod| folder.join("ready").join(pod).exists());
    let port = cluster.listen(move |request| (request.path == "/openid/v1/jwks").then(|| (200, keys.clone()))).await?;
    println!("{}", port.address());
    loop {
        cluster.advance(Timestamp::now().as_second() - cluster.now_seconds());
        cluster.step();
        tokio::time::sleep(STEP_INTERVAL).await;
    }
}

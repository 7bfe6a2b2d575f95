//! `kube report`: collects diagnostic data about a store in a tar archive.
//!
//! The archive never contains Secrets or the values that [`crate::redact`] removes. An unreadable source does not fail
//! the command. The archive lists it with the reason.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use annulus_command::exit::Failure;
use k8s_openapi::jiff::Timestamp;
use kube::core::DynamicObject;

use crate::archive::Archive;
use crate::connect::Server;
use crate::{args, sources};

/// Writes a report.
pub(crate) async fn run(server: &Server, arguments: &args::Report) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.selection.cluster.as_deref()).await?;
    let object: DynamicObject = server.read("read the StorageCluster", server.clusters().get(&cluster.name)).await?;
    let now = Timestamp::now();
    let folder = format!("annulus-report-{}-{}-{}", cluster.namespace, cluster.name, now.strftime("%Y%m%dT%H%M%SZ"));
    let path = arguments.to.clone().unwrap_or_else(|| PathBuf::from(format!("{folder}.tar")));
    let mut archive = Archive::create(&path, folder, now)?;
    let done = async {
        sources::collect(server, &cluster, &object, &mut archive).await?;
        archive.close()
    };
    let lines = match done.await {
        Ok(lines) => lines,
        Err(error) => {
            // Do not leave a partial archive.
            let _ = fs::remove_file(&path);
            return Err(Failure::system(format!("`{}` can't be written", path.display()), &error));
        }
    };
    let mut out = io::stdout().lock();
    writeln!(out, "{}", path.display())?;
    for line in lines {
        writeln!(out, "{line}")?;
    }
    Ok(out.flush()?)
}

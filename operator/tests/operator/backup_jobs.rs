//! Helpers for the tests of backups. The simulated cluster runs no Jobs, so the tests end them.

use annulus_crds::{StorageBackup, StorageBackupStatus};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use serde_json::{Value, from_value, json};

use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};

pub fn destination() -> Value {
    json!({"url": "s3://bucket/demo"})
}

impl Scene {
    pub fn now(&self) -> String {
        Timestamp::from_second(self.cluster.now_seconds()).unwrap().to_string()
    }

    pub fn create_backup(&self, name: &str, destination: &Value, policy: &str) {
        let spec = json!({"cluster": NAME, "destination": destination, "deletionPolicy": policy});
        self.cluster.create(&StorageBackup::new(name, from_value(spec).unwrap())).unwrap();
    }

    pub fn backup(&self, name: &str) -> StorageBackupStatus {
        self.cluster.get::<StorageBackup>(NAMESPACE, name).unwrap().status.unwrap_or_default()
    }

    pub fn backups(&self) -> Vec<String> {
        self.cluster.names::<StorageBackup>(NAMESPACE)
    }

    /// Returns the Jobs of a task: `backup`, `delete`, `restore` or `archive`.
    pub fn jobs(&self, task: &str) -> Vec<Job> {
        let mut jobs = self.cluster.list::<Job>(Some(NAMESPACE));
        jobs.retain(|job| job.name_any().rsplit('-').nth(1) == Some(task));
        jobs
    }

    /// Waits for the only Job of a task that has not ended. Returns it, and its arguments.
    pub async fn job(&mut self, task: &str) -> (Job, String) {
        let is_active = |job: &Job| job.status.as_ref().is_none_or(|status| status.conditions.is_none());
        self.until(task, |scene| scene.jobs(task).iter().any(is_active)).await;
        let [job] = <[Job; 1]>::try_from(self.jobs(task)).expect("Jobs do not overlap");
        let pod = job.spec.as_ref().unwrap().template.spec.as_ref().unwrap();
        let arguments = pod.containers[0].args.as_ref().unwrap().join(" ");
        (job, arguments)
    }

    /// Gives a Job a pod with this status.
    pub fn add_pod(&self, job: &Job, status: &Value) {
        self.add_pod_on("node-1", job, status);
    }

    pub fn add_pod_on(&self, node: &str, job: &Job, status: &Value) {
        let mut pod = json!(job.spec.as_ref().unwrap().template);
        let name = format!("{}-{}", job.name_any(), self.cluster.version());
        pod["metadata"]["name"] = json!(name);
        pod["metadata"]["ownerReferences"] = json!([job.controller_owner_ref(&())]);
        // The simulated kubelet can't mount the volumes of a Job, and leaves a pod alone that has ended.
        pod["spec"]["nodeName"] = json!(node);
        pod["spec"]["volumes"] = json!([]);
        self.cluster.create::<Pod>(&from_value(pod).unwrap()).unwrap();
        self.cluster.patch_status::<Pod>(NAMESPACE, &name, &json!({"status": status})).unwrap();
    }

    /// Waits for the Job of a task, and ends it with an error or with success. Returns its arguments.
    pub async fn end_job(&mut self, task: &str, error: Option<&str>) -> String {
        let (job, arguments) = self.job(task).await;
        let (phase, end, code, result) = match error {
            Some(error) => ("Failed", "Failed", 1, json!({"error": error, "temporary": false})),
            None => ("Succeeded", "Complete", 0, json!({"name": "n", "time": self.now(), "keys": 7, "bytes": 2048})),
        };
        let state = json!({"terminated": {"exitCode": code, "message": result.to_string()}});
        self.add_pod(&job, &json!({"phase": phase, "containerStatuses": [{"name": "backup", "state": state}]}));
        let status = json!({"conditions": [{"type": end, "status": "True", "lastTransitionTime": self.now()}]});
        self.cluster.patch_status::<Job>(NAMESPACE, &job.name_any(), &json!({"status": status})).unwrap();
        self.skip(0).await;
        arguments
    }
}

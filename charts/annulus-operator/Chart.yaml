apiVersion: v2
name: annulus-operator
description: Kubernetes operator for Annulus, a distributed key-value store. It creates, scales, upgrades and repairs stores.
type: application
version: 0.4.0
appVersion: 0.4.0
# Admission policies are GA from 1.30 on.
kubeVersion: ">=1.30.0-0"
keywords: [key-value, database, operator]

apiVersion: v2
name: annulus-crds
description: CustomResourceDefinitions of Annulus. They are in a separate chart so that Helm can upgrade them.
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.30.0-0"
keywords: [key-value, database, crd]

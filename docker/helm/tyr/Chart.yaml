apiVersion: v2
name: tyr
description: Gateway for LLM traffic, as one node or a cluster
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.27.0-0"

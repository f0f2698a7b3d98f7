apiVersion: v2
name: narad
description: A durable at-least-once work queue. Each topic keeps one copy of its messages, or three.
type: application
version: 0.1.0
# The image has no shell, so the preStop hook needs the built-in sleep action.
kubeVersion: ">=1.30.0-0"

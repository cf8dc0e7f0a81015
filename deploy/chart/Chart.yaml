apiVersion: v2
name: quorate
description: Runs any program that is built on Quorate's cluster lifecycle.
type: application
version: 0.9.0
# StatefulSet ordinals are stable from this version.
kubeVersion: ">=1.31.0-0"

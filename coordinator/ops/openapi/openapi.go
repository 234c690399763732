// Package openapi embeds the OpenAPI document that the servers serve.
//
// This package is not a supported API: it may change in any release.
package openapi

import _ "embed"

// Document describes the HTTP interface of nodes and coordinators. It must not be modified.
//
//go:embed openapi.yaml
var Document []byte

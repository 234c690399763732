// Package openapi embeds the OpenAPI document that the servers serve.
package openapi

import _ "embed"

// Document describes the HTTP interface of nodes and coordinators. It must not be modified.
//
//go:embed openapi.yaml
var Document []byte

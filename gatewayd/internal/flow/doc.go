// Package flow limits the memory held by responses that clients have not read, over gRPC and JSON. A handler takes a Claim
// on Unsent for each response.
package flow

package main

import (
	"strings"
	"testing"
)

func TestCheckUsesTheFilesOfThePlatform(t *testing.T) {
	packages := []string{"./testdata/linuxonly"}
	if err := check("linux/arm64", packages); err != nil {
		t.Errorf("linux/arm64: %v", err)
	}
	if err := check("darwin/arm64", packages); err == nil || !strings.Contains(err.Error(), "unknown field Pdeathsig") {
		t.Errorf("darwin/arm64: got %v, want an error about Pdeathsig", err)
	}
}

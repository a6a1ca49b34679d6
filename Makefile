# Everything else is a go command; see README.md.
# PLATFORMS limits a release to some platforms: make release PLATFORMS=linux/amd64
.PHONY: release
release:
	deploy/release/build.sh release $(PLATFORMS)

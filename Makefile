# Everything else is a go command; see README.md.
.PHONY: release
release:
	deploy/release/build.sh release

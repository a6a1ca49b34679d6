# The settings of every build. The Makefile, the Dockerfile and the scripts source this file, so they share Go's build cache.
#
#   CGO_ENABLED=0      makes a static program, and needs no C compiler
#   -trimpath          makes the cache independent of the clone's directory
#   -buildvcs=false    keeps the program the same after a commit that changes no code
#   grpcnotrace        omits gRPC's debug pages, whose templates keep the linker from dropping unused methods
#   -dwarf=false       omits the tables for debuggers; stack traces and profiles do not need them
export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -tags=grpcnotrace -gcflags=all=-dwarf=false'

# A go command that cannot build Quartet downloads one of these versions, and runs it in its own place. Both are the newest
# patch releases, which .ci/toolchains checks. Every other Go is used as it is, so it needs no download.
#
#   oldest_go   replaces a Go that is older than go.work allows, which would download exactly the version in that file
#   newest_go   replaces a Go that Pebble's dependency github.com/cockroachdb/swiss refuses, because it reads Go's internals
oldest_go=go1.26.12
newest_go=go1.27.5
# Inside the clone, go.work would already make an old Go switch. The space ends the last number of the version.
case "$(cd / && GOWORK=off go env GOVERSION) " in
*go1.2[0-5]* | *go1.26[!.]* | *go1.26.[0-7][!0-9]*) export GOTOOLCHAIN=$oldest_go ;;
*go1.2[89]* | *go1.[3-9][0-9]*) export GOTOOLCHAIN=$newest_go ;;
esac

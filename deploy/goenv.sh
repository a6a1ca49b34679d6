# The settings of every build. The Makefile, the Dockerfile and the scripts source this file, so they share Go's build cache.
#
#   CGO_ENABLED=0      makes a static program, and needs no C compiler
#   -trimpath          makes the cache independent of the clone's directory
#   -buildvcs=false    keeps the program the same after a commit that changes no code
#   grpcnotrace        omits gRPC's debug pages, whose templates keep the linker from dropping unused methods
#   -dwarf=false       omits the tables for debuggers; stack traces and profiles do not need them
export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -tags=grpcnotrace -gcflags=all=-dwarf=false'

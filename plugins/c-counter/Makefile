# Builds c-counter.wasm, and tests the plugin on this machine.
#
#     make [OUT=DIR]      into the folder `build` unless told otherwise
#     make test           needs a C compiler, none for WebAssembly

OUT ?= build
CLANG ?= clang
SDK := ../../sdk/c

# No C library, and no entry point: the host calls `apply` and `query`. The stack comes first in
# memory, so that its overflow traps instead of overwriting data. The names of functions stay, for backtraces.
WASM_FLAGS := --target=wasm32 -mbulk-memory -ffreestanding -nostdlib -Wl,--no-entry -Wl,--strip-debug \
	-Wl,-z,stack-size=65536 -Wl,--stack-first
CFLAGS := -std=c11 -O2 -Wall -Wextra -Werror -I$(SDK)

.PHONY: all test clean
all: $(OUT)/c-counter.wasm

$(OUT)/c-counter.wasm: counter.c $(SDK)/raftkv_plugin.h
	mkdir -p $(OUT)
	$(CLANG) $(WASM_FLAGS) $(CFLAGS) -o $@ $<

test: build/test
	build/test

build/test: counter.c test.c $(SDK)/raftkv_plugin.h
	mkdir -p build
	$(CC) -g -fsanitize=undefined $(CFLAGS) -o $@ counter.c test.c

clean:
	rm -rf build

# Tallyman: one Makefile, no generated build system.
#
#   make            release binary build/tallyman
#   make run        set up the machine, build, start the server, load sample data
#   make demo       the same with a tour: receipts, SQL, an unmodified SDK and a webhook
#   make run-cluster                       an SDK sends events through a takeover and a stopped shard
#   make run-upload-app                    a web application with uploads (examples/upload-app)
#   make test       set up the machine, build, run the quick tests (docs/internals/testing.md)
#   make test-integration                  also the costly tests, sanitizers, linters, real SDKs and servers
#   make test-full  also exhaustive fault sweeps, power cuts, mutants and benchmark checks
#   make deb        Debian packages        make install, make uninstall    with PREFIX and DESTDIR
#   make unit       unit tests only        make V=asan unit    the same under ASan+UBSan
#   make test-clients                      real SDKs and a browser against the server
#   make docs       regenerate the reference pages; make docs-check only compares them
#   make bench W=append                    one workload against its peers
#   make power      power cuts and failing writes of a block device, under ext4 and XFS (as root)
#   make sabotage   builds with one protection removed each; all must be killed
#
# V picks the variant (release, asan, tsan, cov), CC the compiler, B the build folder.
# CPPFLAGS, CFLAGS, LDFLAGS and PKG_CONFIG_PATH find libraries in another prefix (docs/install.md).
# WERROR=1 makes warnings errors, as the test tiers do. ccache is used if it is installed; CCACHE= turns it off.

MAKEFLAGS += -r

V ?= release
B ?= build$(if $(filter-out release,$(V)),/$(V))
CC ?= cc
AR ?= ar
# The scripts behind `make run` and `make test` get a command line's CCACHE only through the environment.
ifeq ($(origin CCACHE),undefined)
CCACHE := $(shell command -v ccache)
endif
# Debug information names the checkout ".", so that ccache can reuse an object in another clone.
COMPILE_C = $(CCACHE) $(CC) -fdebug-prefix-map="$$PWD"=.
PREFIX ?= /usr/local

ifeq ($(V),fuzz)
CC := clang-22
endif

C_STANDARD := -std=c23
# Its name and major version, such as "GCC 16". Clang defines __GNUC__ too.
COMPILER := $(shell echo __clang_major__ __GNUC__ | $(CC) -E -P -x c - 2>/dev/null | \
                    awk '$$2 + 0 { print $$1 + 0 ? "Clang " $$1 : "GCC " $$2 }')
ifneq ($(filter-out clean uninstall format c-standard,$(or $(MAKECMDGOALS),all)),)
ifeq ($(shell echo '$(COMPILER)' | awk '$$2 >= ($$1 == "GCC" ? 16 : 22)'),)
$(error Tallyman needs GCC 16 or Clang 22, but $(CC) is $(or $(COMPILER),missing or another compiler). \
        See "Get GCC 16 and Node.js 26" in docs/install.md)
endif
endif

ifeq ($(firstword $(COMPILER)),GCC)
HARDEN := -fhardened
# Without it, {0} clears only the first member of a union, and no padding. Clang clears both unasked.
ZERO_PADDING := -fzero-init-padding-bits=all
# -fhardened warns that _FORTIFY_SOURCE needs optimization.
UNOPTIMIZED := -Wno-hardened
else
# Clang has no -fhardened. These are its parts that apply to every architecture.
HARDEN := -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=3 -ftrivial-auto-var-init=zero -fstack-protector-strong \
          -fstack-clash-protection -fPIE
HARDEN_LINK := -pie -Wl,-z,relro,-z,now
endif

VERSION := 0.13.0
REVISION := $(shell git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)

WARN := -Wall -Wextra $(if $(filter 1,$(WERROR)),-Werror) -Wshadow -Wconversion -Wstrict-prototypes -Wmissing-prototypes \
        -Wvla -Wcast-qual -Wswitch-enum -Wformat=2 -Wundef -Wpointer-arith
# -g1 has the line numbers for stack traces, and compiles faster. For a debugger, add CFLAGS=-g3.
CFLAGS_release := -O2 -g1 $(HARDEN)
CFLAGS_asan := -O1 -g1 -fsanitize=address,undefined -fno-sanitize-recover=all -fno-omit-frame-pointer
CFLAGS_tsan := -O1 -g1 -fsanitize=thread -fno-omit-frame-pointer
CFLAGS_cov := -O0 -g --coverage
CFLAGS_fuzz := -O1 -g -fsanitize=fuzzer-no-link,address,undefined -fno-sanitize-recover=all
LDFLAGS_release := -O2 $(HARDEN) $(HARDEN_LINK)
LDFLAGS_asan := -fsanitize=address,undefined
LDFLAGS_tsan := -fsanitize=thread
LDFLAGS_cov := --coverage
LDFLAGS_fuzz := -fsanitize=fuzzer,address,undefined

ALL_CFLAGS := $(C_STANDARD) $(ZERO_PADDING) -D_GNU_SOURCE $(WARN) $(CFLAGS_$(V)) -Isrc -pthread $(CPPFLAGS) $(CFLAGS)
ALL_LDFLAGS := -pthread $(LDFLAGS_$(V)) $(LDFLAGS)
# BLAKE3: a system library where pkg-config finds one, else the official C and assembly, which Debian
# ships in librust-blake3-dev. The assembly picks its instructions at run time.
BLAKE3_DIR ?= $(lastword $(sort $(wildcard /usr/share/cargo/registry/blake3-*/c)))
BLAKE3_LIBS := $(shell pkg-config --libs libblake3 2>/dev/null)
BLAKE3_MISSING := BLAKE3 was not found. Install librust-blake3-dev (scripts/setup build does) or \
                  libblake3, or set BLAKE3_DIR to the folder of its C source
ifeq ($(BLAKE3_LIBS),)
BLAKE3_NAMES := blake3 blake3_dispatch blake3_portable
ifneq ($(filter x86_64-%,$(shell $(CC) -dumpmachine)),)
BLAKE3_NAMES += blake3_sse2_x86-64_unix blake3_sse41_x86-64_unix blake3_avx2_x86-64_unix \
                blake3_avx512_x86-64_unix
else
BLAKE3_CFLAGS := -DBLAKE3_USE_NEON=0
endif
BLAKE3_OBJ := $(patsubst %,$(B)/obj/blake3/%.o,$(BLAKE3_NAMES))
BLAKE3_CFLAGS += -I$(BLAKE3_DIR)
else
BLAKE3_CFLAGS := $(shell pkg-config --cflags libblake3)
endif
# llhttp likewise: Debian 13 has the library, and Debian 12 has the C source in node-llhttp.
LLHTTP_DIR ?= /usr/share/llhttp
LLHTTP_LIBS := $(shell pkg-config --libs libllhttp 2>/dev/null)
LLHTTP_MISSING := llhttp was not found. Install libllhttp-dev or node-llhttp (scripts/setup build does), \
                  or set LLHTTP_DIR to a folder with its C source and header
ifeq ($(LLHTTP_LIBS),)
LLHTTP_OBJ := $(patsubst %,$(B)/obj/llhttp/%.o,api http llhttp)
LLHTTP_CFLAGS := -isystem $(LLHTTP_DIR) -isystem /usr/share/include/llhttp
else
LLHTTP_CFLAGS := $(shell pkg-config --cflags libllhttp)
endif
# Distributions keep libpq's header in different folders.
LIBPQ_CFLAGS := $(shell pkg-config --cflags libpq 2>/dev/null)
LIBPQ_LIBS := $(shell pkg-config --libs libpq 2>/dev/null || echo -lpq)

LIBS := $(BLAKE3_LIBS) $(LLHTTP_LIBS) $(LIBPQ_LIBS) -lcjose -lcrypto -lcurl -lsqlite3 -llz4 -lmaxminddb -lpsl -lcsv -lzip -lzstd -lbrotlidec -ldeflate -lz -ldl

# One short line a step; VERBOSE=1 shows the commands.
Q := $(if $(VERBOSE),,@)
say = $(if $(VERBOSE)$(findstring s,$(firstword -$(MAKEFLAGS))),,@printf '  %-5s %s\n' $(1) $(2))

# Layers, lowest first. A layer may include only itself and those before it (scripts/tidy checks).
LAYERS := base os json net http store auth worker history cluster events files pipeline api mcp console term config client backup jobs server cli
TEST_LAYERS := $(LAYERS)

LIB_SRC := $(filter-out src/cli/tallyman.c src/events/engine/tallyman_engine.c,$(sort $(shell find src -name '*.c')))
layer_src = $(filter src/$(1)/%,$(LIB_SRC))
layer_obj = $(patsubst src/%.c,$(B)/obj/%.o,$(call layer_src,$(1)))
upto = $(if $(2),,$(error $(1) is not in LAYERS))$(if $(filter $(1),$(firstword $(2))),$(firstword $(2)),$(firstword $(2)) $(call upto,$(1),$(wordlist 2,99,$(2))))
reverse = $(if $(1),$(call reverse,$(wordlist 2,99,$(1))) $(firstword $(1)))
# Archives of a layer and everything below it, highest first, as the linker wants them.
libs_for = $(foreach l,$(call reverse,$(call upto,$(1),$(LAYERS))),$(if $(call layer_src,$(l)),$(B)/lib/$(l).a))

.PHONY: all
all: $(B)/tallyman $(B)/tallyman-engine $(B)/reference-tables

define layer_rules
$(B)/lib/$(1).a: $(call layer_obj,$(1)) $(if $(filter base,$(1)),$(BLAKE3_OBJ)) $(if $(filter net,$(1)),$(LLHTTP_OBJ))
	@mkdir -p $$(@D)
	@rm -f $$@
	$$(call say,AR,$$@)
	$$(Q)$(AR) rcs $$@ $$^
endef
$(foreach l,$(LAYERS),$(eval $(call layer_rules,$(l))))

$(B)/obj/%.o: src/%.c $(B)/flags
	@mkdir -p $(@D)
	$(call say,CC,$@)
	$(Q)$(COMPILE_C) $(ALL_CFLAGS) -MMD -MP -c $< -o $@

# Under a sanitizer, optimizing any but the busiest layers takes longer than it saves.
ifneq ($(filter asan tsan,$(V)),)
$(foreach l,$(filter-out base json history,$(LAYERS)),$(B)/obj/$(l)/%.o): ALL_CFLAGS += -O0
endif

# Neither -MMD nor ccache sees the files that the assembler embeds. #embed cannot be used inside a macro.
$(B)/obj/console/console.o: $(wildcard src/console/web/*)
$(B)/obj/api/operations/openapi.o: src/api/operations/openapi_routes.json
$(B)/obj/events/ingest/site_script.o: src/events/ingest/site_script.js
SQL_OBJ := $(patsubst src/%.sql,$(B)/obj/%.o,$(shell find src -name '*.sql'))
$(SQL_OBJ): $(B)/obj/%.o: src/%.sql
$(SQL_OBJ) $(B)/obj/console/console.o $(B)/obj/api/operations/openapi.o $(B)/obj/events/ingest/site_script.o: export CCACHE_DISABLE = 1
$(B)/obj/cluster/pg.o: ALL_CFLAGS += $(LIBPQ_CFLAGS)
$(B)/obj/base/blake3.o: ALL_CFLAGS += $(BLAKE3_CFLAGS)
$(B)/obj/blake3/%.o: $(BLAKE3_DIR)/%.c $(B)/flags
	@mkdir -p $(@D)
	$(call say,CC,$@)
	$(Q)$(COMPILE_C) $(C_STANDARD) -O2 -g -w $(filter -fsanitize=address%,$(CFLAGS_$(V))) $(BLAKE3_CFLAGS) $(CPPFLAGS) -c $< -o $@
$(B)/obj/blake3/%.o: $(BLAKE3_DIR)/%.S $(B)/flags
	@mkdir -p $(@D)
	$(call say,AS,$@)
	$(Q)$(CC) -c $< -o $@
$(patsubst %,$(B)/obj/%.o,http/head net/reply net/transfer tests/unit/net/test_transfer tests/fuzz/fuzz_archive): \
    ALL_CFLAGS += $(LLHTTP_CFLAGS)
$(B)/obj/llhttp/%.o: $(LLHTTP_DIR)/%.c $(B)/flags
	@mkdir -p $(@D)
	$(call say,CC,$@)
	$(Q)$(COMPILE_C) $(C_STANDARD) -w $(CFLAGS_$(V)) $(CFLAGS) $(LLHTTP_CFLAGS) $(CPPFLAGS) -c $< -o $@

$(B)/obj/tests/%.o: tests/%.c $(B)/flags
	@mkdir -p $(@D)
	$(call say,CC,$@)
	$(Q)$(COMPILE_C) $(ALL_CFLAGS) -I. -MMD -MP -c $< -o $@

# $(call require,LIBRARY,HEADER,CONDITION) checks the header that the compiler finds, which pkg-config may not know.
require = echo 'static_assert($(3), "too old");' | \
          $(CC) $(C_STANDARD) $(CPPFLAGS) $(CFLAGS) -include $(2) -fsyntax-only -x c - || \
          { echo 'Tallyman needs $(1) or later, with its headers. See docs/install.md.' >&2; exit 1; }

# A changed compiler or flag rebuilds everything, except -Werror, which does not affect the output.
RECORDED_FLAGS := $(CC) $(filter-out -Werror,$(ALL_CFLAGS))
$(B)/flags: FORCE
	$(if $(BLAKE3_LIBS)$(wildcard $(BLAKE3_DIR)/blake3.c),,$(error $(BLAKE3_MISSING)))
	$(if $(LLHTTP_LIBS)$(wildcard $(LLHTTP_DIR)/llhttp.c),,$(error $(LLHTTP_MISSING)))
	@$(call require,libcurl 7.87,curl/curlver.h,LIBCURL_VERSION_NUM >= 0x075700)
	@$(call require,SQLite 3.38,sqlite3.h,SQLITE_VERSION_NUMBER >= 3038000)
	@mkdir -p $(@D)
	@printf '%s\n' '$(RECORDED_FLAGS)' | cmp -s - $@ || printf '%s\n' '$(RECORDED_FLAGS)' >$@
.PHONY: FORCE
FORCE:

# A new commit is a new revision.
$(B)/revision: FORCE
	@mkdir -p $(@D)
	@echo '$(VERSION) $(REVISION)' | cmp -s - $@ || echo '$(VERSION) $(REVISION)' >$@
$(B)/obj/term/version.o: $(B)/revision
$(B)/obj/term/version.o: ALL_CFLAGS += -DTALLYMAN_VERSION='"$(VERSION)"' -DTALLYMAN_REVISION='"$(REVISION)"'

$(B)/tallyman: $(B)/obj/cli/tallyman.o $(call libs_for,cli)
	$(call say,LINK,$@)
	$(Q)$(CC) -o $@ $(B)/obj/cli/tallyman.o $(call libs_for,cli) $(ALL_LDFLAGS) $(LIBS)

# The analytics engine's process. It loads libchdb at run time: nothing of it is needed to build.
# libchdb brings an allocator of its own and dies under a sanitizer, so that the sanitizers' variants
# get the plain program (its parts are under the sanitizers in the unit tests).
ifneq ($(filter asan tsan fuzz,$(V)),)
PLAIN := $(if $(filter build/asan build/tsan,$(B)),build,$(B)/plain)
$(B)/tallyman-engine: FORCE
	$(Q)$(MAKE) -s V=release B=$(PLAIN) $(PLAIN)/tallyman-engine
	@mkdir -p $(@D)
	@cmp -s $(PLAIN)/tallyman-engine $@ || cp $(PLAIN)/tallyman-engine $@
else
ENGINE_LIBS := $(foreach l,events http net json os base,$(B)/lib/$(l).a)
$(B)/tallyman-engine: $(B)/obj/events/engine/tallyman_engine.o $(ENGINE_LIBS)
	$(call say,LINK,$@)
	$(Q)$(CC) -o $@ $(B)/obj/events/engine/tallyman_engine.o $(ENGINE_LIBS) $(ALL_LDFLAGS) $(LIBS) \
	    -Wl,-u,part_sync_rename,--defsym=rename=part_sync_rename,--export-dynamic-symbol=rename \
	    -Wl,--defsym=fdatasync=part_sync_fdatasync,--export-dynamic-symbol=fdatasync
endif

# ---- unit tests: tests/unit/LAYER/[PART/]test_NAME.c links LAYER and below, tests/lib and cmocka ----
# told replaces malloc: from the archive it would get into every program.
TOLD_OBJ := $(B)/obj/tests/lib/told.o
TESTLIB_OBJ := $(filter-out $(TOLD_OBJ),$(patsubst tests/%.c,$(B)/obj/tests/%.o,$(sort $(wildcard tests/lib/*.c))))
# An archive, so that a test of a low layer does not drag in what it does not use.
TESTLIB := $(B)/lib/testlib.a
$(TESTLIB): $(TESTLIB_OBJ)
	@mkdir -p $(@D)
	@rm -f $@
	$(call say,AR,$@)
	$(Q)$(AR) rcs $@ $^

UNIT_SRC := $(sort $(wildcard tests/unit/*/test_*.c tests/unit/*/*/test_*.c))
UNIT_BIN := $(patsubst tests/unit/%.c,$(B)/unit/%,$(UNIT_SRC))

# Optimizing the test cases would take longer than running them, and gold links in half the time.
$(B)/obj/tests/unit/%.o: ALL_CFLAGS += -O0 -g1 $(UNOPTIMIZED)
TEST_LINKER := $(if $(shell command -v ld.gold),-fuse-ld=gold)

define unit_rules
$(B)/unit/$(1)/%: $(B)/obj/tests/unit/$(1)/%.o $(TESTLIB) $(call libs_for,$(1))
	@mkdir -p $$(@D)
	$$(call say,LINK,$$@)
	$$(Q)$(CC) $(TEST_LINKER) -o $$@ $$(filter %.o,$$^) $(TESTLIB) $(call libs_for,$(1)) $$(ALL_LDFLAGS) $(LIBS) -lcmocka -lm
endef
$(foreach l,$(TEST_LAYERS),$(eval $(call unit_rules,$(l))))

$(patsubst tests/%.c,$(B)/%,$(shell grep -rls --include='test_*.c' 'tests/lib/told\.h"' tests/unit)): $(TOLD_OBJ)

# This one is its own libchdb: the library's calls are looked up in the program.
$(B)/unit/events/engine/test_front: ALL_LDFLAGS += -rdynamic

.PHONY: unit unit-programs
unit-programs: $(UNIT_BIN)
unit: $(UNIT_BIN)
	@scripts/run-unit $(UNIT_BIN)

.SECONDARY:

# ---- crash tests and fuzz targets: whole-program C tests over the model disk ----
CRASH_BIN := $(patsubst tests/crash/%.c,$(B)/crash/%,$(sort $(wildcard tests/crash/crash_*.c)))
.PHONY: crash-programs
crash-programs: $(CRASH_BIN) $(B)/unit/store/test_store_faults
$(B)/crash/%: $(B)/obj/tests/crash/%.o $(TESTLIB) $(call libs_for,files)
	@mkdir -p $(@D)
	$(call say,LINK,$@)
	$(Q)$(CC) $(TEST_LINKER) -o $@ $< $(TESTLIB) $(call libs_for,files) $(ALL_LDFLAGS) $(LIBS) -lm

FUZZ_BIN := $(patsubst tests/fuzz/fuzz_%.c,$(B)/fuzz/%,$(sort $(wildcard tests/fuzz/fuzz_*.c)))
$(B)/fuzz/%: $(B)/obj/tests/fuzz/fuzz_%.o $(call libs_for,cli)
	@mkdir -p $(@D)
	$(call say,LINK,$@)
	$(Q)$(CC) -o $@ $< $(call libs_for,cli) $(ALL_LDFLAGS) $(LIBS)

# A fuzz target without libFuzzer, to replay its corpus in any variant.
$(B)/replay/%: $(B)/obj/tests/fuzz/fuzz_%.o $(B)/obj/tests/fuzz/replay.o $(call libs_for,cli)
	@mkdir -p $(@D)
	$(call say,LINK,$@)
	$(Q)$(CC) $(TEST_LINKER) -o $@ $^ $(ALL_LDFLAGS) $(LIBS) -lm

# ---- generated pages of docs/reference ----
$(B)/reference-tables: scripts/reference/tables.c $(B)/flags
	$(call say,LINK,$@)
	$(Q)$(CC) $(ALL_CFLAGS) -MMD -MP -o $@ $< $(ALL_LDFLAGS)
.PHONY: docs docs-check
docs docs-check: $(B)/tallyman $(B)/reference-tables
	@scripts/reference/generate.py $(if $(filter docs-check,$@),--check) $(B)

# ---- benchmarks' own programs ----
vpath %.c bench/tools bench/peers
$(B)/obj/bench/pg_%.o: ALL_CFLAGS += $(LIBPQ_CFLAGS)
$(B)/obj/bench/%.o: %.c $(B)/flags
	@mkdir -p $(@D)
	$(call say,CC,$@)
	$(Q)$(COMPILE_C) $(ALL_CFLAGS) -I. -MMD -MP -c $< -o $@
$(B)/bench/%: $(B)/obj/bench/%.o $(call libs_for,files)
	@mkdir -p $(@D)
	$(call say,LINK,$@)
	$(Q)$(CC) -o $@ $< $(call libs_for,files) $(ALL_LDFLAGS) $(LIBS) $(BENCH_LIBS_$*) -lm

# ---- power cuts: the recording block device, a plugin of nbdkit ----
$(B)/power/recorder.so: tests/power/recorder.c $(B)/flags
	@mkdir -p $(@D)
	$(call say,LINK,$@)
	$(Q)$(CC) $(C_STANDARD) -D_GNU_SOURCE -O2 -g $(WARN) $(CPPFLAGS) $(CFLAGS) -fPIC -shared -o $@ $<

# ---- preloaded to run the tests two years ahead ----
$(B)/clock-ahead.so: tests/clock/ahead.c $(B)/flags
	$(call say,LINK,$@)
	$(Q)$(CC) $(C_STANDARD) -D_GNU_SOURCE -O2 -Wall -fPIC -shared -o $@ $<

.PHONY: install uninstall deb compiled-in c-standard
install: all
install uninstall:
	@B='$(B)' DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX)' packaging/install $@
deb:
	@B='$(B)' packaging/build-deb $(VERSION)
# Prints a source file of each library that is compiled into the programs.
compiled-in:
	@echo $(if $(BLAKE3_OBJ),$(BLAKE3_DIR)/blake3.c) $(if $(LLHTTP_OBJ),$(LLHTTP_DIR)/llhttp.c)
# For the scripts that call a compiler themselves.
c-standard:
	@echo $(C_STANDARD)

.PHONY: run demo run-cluster run-upload-app test test-integration test-full test-clients bench sabotage power tidy clean format
run:
	@scripts/run
demo:
	@scripts/run demo
run-cluster:
	@scripts/setup cluster
	@$(MAKE) -s -j"$$(nproc)" $(B)/tallyman
	@scripts/engine
	@scripts/npm-install build/capture-demo examples/capture-demo
	@scripts/run-cluster $(B)/tallyman
run-upload-app:
	@scripts/setup run
	@$(MAKE) -s -j"$$(nproc)" $(B)/tallyman
	@scripts/npm-install build/upload-app examples/upload-app
	@TALLYMAN='$(B)/tallyman' APP_DATA="$${APP_DATA:-build/app-data}" \
	    exec node build/upload-app/start.mjs
test:
	@scripts/test --tier $(or $(TIER),quick)
test-integration:
	@scripts/test --tier integration
test-full:
	@scripts/test --tier full
test-clients:
	@scripts/test-clients
bench:
	@scripts/bench $(W)
sabotage:
	@scripts/sabotage
power: $(B)/tallyman $(B)/tallyman-engine $(B)/power/recorder.so
	@TALLYMAN=$(B)/tallyman RECORDER=$(B)/power/recorder.so scripts/power
tidy:
	@scripts/tidy
format:
	clang-format-22 -i $$(git ls-files '*.c' '*.h')
clean:
	rm -rf build

# The folders of other variants lie in $(B) too, and another make may be writing there.
-include $(B)/reference-tables.d $(shell find $(B)/obj -type f -name '*.d' 2>/dev/null)

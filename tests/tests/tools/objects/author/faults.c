/* The first letter of a command chooses its fault. Any other command answers with a copy of a struct. */

#include "raftkv_plugin.h"

RAFTKV_PLUGIN("faults", "0.1.0");

#define NAMED __attribute__((noinline))

typedef struct {
    char text[512];
} line_t;

line_t command, answer;
volatile unsigned count;

NAMED void unit_price(void) { count = 100 / count; }

NAMED void spin(void) {
    for (;;) {
        count++;
    }
}

NAMED void hoard(void) {
    while (__builtin_wasm_memory_grow(0, 64) != (__SIZE_TYPE__)-1) {
    }
    __builtin_trap();
}

NAMED void checkout(void) {
    count = 0;
    switch (command.text[0]) {
    case 't':
        unit_price();
        break;
    case 'f':
        spin();
        break;
    case 'm':
        hoard();
        break;
    }
    answer = command;
}

RAFTKV_EXPORT(apply) void apply(void) {
    for (int64_t len; (len = raftkv_next_command(command.text, sizeof command.text)) >= 0;) {
        checkout();
        raftkv_respond(answer.text, (uint32_t)len);
    }
}

RAFTKV_EXPORT(query) void query(void) { apply(); }

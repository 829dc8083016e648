/* What the counter promises, without a node: the plugin built for this machine, on a host that keeps
 * a few rows of one slot. */

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "raftkv_plugin.h"

void apply(void);
void query(void);

/* The one command of a batch, until it is taken. */
static const char *offered;
static int tries;

static const char *routing_key = "visits";

typedef struct {
    int is_used;
    uint32_t key_len, value_len;
    char key[64], value[64];
} row_t;

static row_t rows[8];

static char answer[64];
static uint32_t failed;

int64_t raftkv_next_command(void *buf, uint32_t cap) {
    if (offered == NULL) {
        return RAFTKV_NONE;
    }
    uint32_t len = (uint32_t)strlen(offered);
    tries++;
    if (len <= cap) {
        memcpy(buf, offered, len);
        offered = NULL;
    }
    return len;
}

int64_t raftkv_key(void *buf, uint32_t cap) {
    uint32_t len = (uint32_t)strlen(routing_key);
    if (len <= cap) {
        memcpy(buf, routing_key, len);
    }
    return len;
}

/* The row of a key; a free one if it has none. */
static row_t *find(const void *key, uint32_t key_len) {
    row_t *row = rows;
    while (row->is_used && (row->key_len != key_len || memcmp(row->key, key, key_len) != 0)) {
        row++;
        assert(row < rows + sizeof rows / sizeof *rows);
    }
    return row;
}

int64_t raftkv_get(const void *key, uint32_t key_len, void *buf, uint32_t cap) {
    row_t *row = find(key, key_len);
    if (row->is_used && row->value_len <= cap) {
        memcpy(buf, row->value, row->value_len);
    }
    return row->is_used ? row->value_len : RAFTKV_NONE;
}

void raftkv_put(const void *key, uint32_t key_len, const void *value, uint32_t value_len) {
    row_t *row = find(key, key_len);
    assert(key_len <= sizeof row->key && value_len <= sizeof row->value);
    *row = (row_t){.is_used = 1, .key_len = key_len, .value_len = value_len};
    memcpy(row->key, key, key_len);
    memcpy(row->value, value, value_len);
}

void raftkv_respond(const void *bytes, uint32_t len) {
    assert(len < sizeof answer);
    memcpy(answer, bytes, len);
    answer[len] = 0;
}

void raftkv_fail(uint32_t code, const char *message, uint32_t len) {
    assert(code != 0 && strlen(message) == len);
    failed = code;
}

void *raftkv_region(uint32_t len) {
    static void *region;
    region = realloc(region, len);
    assert(region != NULL);
    return region;
}

/* Runs one command, or one query, and gives its answer, or "" if it failed. */
static const char *run(void (*entry)(void), const char *command) {
    offered = command;
    answer[0] = 0;
    failed = 0;
    tries = 0;
    entry();
    assert(offered == NULL);
    return answer;
}

#define CHECK_ANSWER(entry, command, expected) assert(strcmp(run(entry, command), expected) == 0)
#define CHECK_FAILURE(entry, command, code) assert((run(entry, command), failed == code && !answer[0]))

static void steps_add_up(void) {
    CHECK_ANSWER(query, "", "0");
    CHECK_ANSWER(apply, "2", "2");
    CHECK_ANSWER(apply, "", "3");
    CHECK_ANSWER(apply, "0", "3");
    CHECK_ANSWER(apply, "10000000000", "10000000003");
    CHECK_ANSWER(query, "anything", "10000000003");
}

static void keys_of_one_slot_have_totals_of_their_own(void) {
    routing_key = "likes";
    CHECK_ANSWER(apply, "7", "7");
    routing_key = "visits";
    CHECK_ANSWER(query, "", "10000000003");
}

static void what_is_no_number_is_refused(void) {
    const char *commands[] = {"two", "-1", "1.5", " 1", "1 ", "18446744073709551616"};
    for (size_t at = 0; at < sizeof commands / sizeof *commands; at++) {
        CHECK_FAILURE(apply, commands[at], 1);
    }
    CHECK_ANSWER(query, "", "10000000003");
}

static void the_total_keeps_within_its_range(void) {
    CHECK_FAILURE(apply, "18446744073709551615", 2);
    CHECK_ANSWER(apply, "18446744063709551612", "18446744073709551615");
    CHECK_FAILURE(apply, "1", 2);
}

static void a_command_that_does_not_fit_is_asked_for_again(void) {
    static char digits[5000];
    memset(digits, '0', sizeof digits - 1);
    CHECK_ANSWER(apply, digits, "18446744073709551615");
    assert(tries == 2);
}

static void what_somebody_else_wrote_is_refused(void) {
    raftkv_put("visits", 6, "seven", 5);
    CHECK_FAILURE(apply, "1", 3);
    CHECK_FAILURE(query, "", 3);
    raftkv_put("visits", 6, "more than eight", 15);
    CHECK_FAILURE(query, "", 3);
}

int main(void) {
    steps_add_up();
    keys_of_one_slot_have_totals_of_their_own();
    what_is_no_number_is_refused();
    the_total_keeps_within_its_range();
    a_command_that_does_not_fit_is_asked_for_again();
    what_somebody_else_wrote_is_refused();
    puts("c-counter: all tests passed");
    return 0;
}

/* Creates a database with LZ4 compression in the folder given: the check of a library by scripts/rocksdb.sh.
 * It declares the functions itself, because the library's headers need not be installed. */
#include <stdio.h>

void *rocksdb_options_create(void);
void rocksdb_options_set_create_if_missing(void *options, unsigned char value);
void rocksdb_options_set_compression(void *options, int compression);
void *rocksdb_open(const void *options, const char *folder, char **error);
void rocksdb_close(void *database);

enum { LZ4 = 4 };

int main(int count, char **arguments) {
    if (count != 2) return 2;
    void *options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_set_compression(options, LZ4);
    char *error = NULL;
    void *database = rocksdb_open(options, arguments[1], &error);
    if (error) {
        fprintf(stderr, "%s\n", error);
        return 1;
    }
    rocksdb_close(database);
    return 0;
}

// The librdkafka client of tests/peers/run: an unthrottled producer of keyed 1 KiB records, with its default
// settings. It takes the flags of Keyed.java, except for -read, and answers in the same way.

#include <librdkafka/rdkafka.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { RECORD_BYTES = 1024, TIMEOUT_S = 600, POLL_EVERY = 64 };

static rd_kafka_t *producer;
static rd_kafka_topic_t *topic;
static char value[RECORD_BYTES];
static long sent, acknowledged;

static void fail(const char *why) {
    fprintf(stderr, "%s\n", why);
    exit(1);
}

static void check(rd_kafka_resp_err_t error) {
    if (error) fail(rd_kafka_err2str(error));
}

static const char *flag(char **words, const char *prefix) {
    for (; *words; words++) {
        if (!strncmp(*words, prefix, strlen(prefix))) return *words + strlen(prefix);
    }
    return "";
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void count(rd_kafka_t *client, const rd_kafka_message_t *message, void *opaque) {
    check(message->err);
    acknowledged++;
}

static void send_to(int partition) {
    char key[24];
    int length = snprintf(key, sizeof key, "%ld", sent++);
    while (rd_kafka_produce(topic, partition, RD_KAFKA_MSG_F_COPY, value, sizeof value, key, length, NULL)) {
        if (rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL) check(rd_kafka_last_error());
        rd_kafka_poll(producer, 10);
    }
    if (sent % POLL_EVERY == 0) rd_kafka_poll(producer, 0);
}

static void produce(int seconds, long records) {
    for (double end = now() + seconds; records > 0 && now() < end; records--) send_to(RD_KAFKA_PARTITION_UA);
}

static void flush(void) {
    check(rd_kafka_flush(producer, TIMEOUT_S * 1000));
}

int main(int argc, char **argv) {
    char error[256];
    setlinebuf(stdout);
    for (int at = 0; at < RECORD_BYTES; at++) value[at] = rand();
    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    rd_kafka_conf_set_dr_msg_cb(settings, count);
    if (rd_kafka_conf_set(settings, "bootstrap.servers", flag(argv, "-bootstrap="), error, sizeof error)) fail(error);
    if (!(producer = rd_kafka_new(RD_KAFKA_PRODUCER, settings, error, sizeof error))) fail(error);
    if (!(topic = rd_kafka_topic_new(producer, flag(argv, "-topic="), NULL))) check(rd_kafka_last_error());

    // A new topic's leaders may not be ready yet.
    for (int partition = 0; partition < atoi(flag(argv, "-partitions=")); partition++) send_to(partition);
    flush();
    long wanted = atol(flag(argv, "-write="));
    if (!wanted) produce(atoi(flag(argv, "-warm-up=")), LONG_MAX);
    puts("start");
    double began = now();
    long before = acknowledged;
    if (wanted) {
        produce(TIMEOUT_S, wanted);
        flush();
    } else {
        produce(atoi(flag(argv, "-time=")), LONG_MAX);
    }
    long records = acknowledged - before;
    double seconds = now() - began;
    puts("end");
    if (!records) fail("nothing was acknowledged during the measurement");
    flush();
    printf("{\"records\": %ld, \"mb_per_s\": %f, \"sent\": %ld}\n", records, records * RECORD_BYTES / 1e6 / seconds, sent);
}

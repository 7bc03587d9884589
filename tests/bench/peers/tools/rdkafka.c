// The librdkafka client of `tests/bench/peers/run loads`: an unthrottled producer of keyed 1 KiB records, with its
// default settings. It takes the flags of keyed/main.go that apply to one producer, and prints the same.

#include <librdkafka/rdkafka.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { RECORD_BYTES = 1024, TIMEOUT_S = 600, POLL_EVERY = 64, PRODUCE = 0 };

static rd_kafka_t *producer;
static rd_kafka_topic_t *topic;
static char value[RECORD_BYTES];
static long sent, acknowledged;
static _Atomic long requests;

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

static rd_kafka_resp_err_t count_request(rd_kafka_t *client, int socket, const char *broker, int32_t id, int16_t key,
                                         int16_t version, int32_t correlation, size_t size, void *opaque) {
    if (key == PRODUCE) requests++;
    return RD_KAFKA_RESP_ERR_NO_ERROR;
}

static rd_kafka_resp_err_t intercept(rd_kafka_t *client, const rd_kafka_conf_t *settings, void *opaque, char *error,
                                     size_t error_size) {
    return rd_kafka_interceptor_add_on_request_sent(client, "count", count_request, NULL);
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

static void produce(double seconds, long records) {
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
    check(rd_kafka_conf_interceptor_add_on_new(settings, "count", intercept, NULL));
    if (rd_kafka_conf_set(settings, "bootstrap.servers", flag(argv, "-bootstrap="), error, sizeof error)) fail(error);
    if (!(producer = rd_kafka_new(RD_KAFKA_PRODUCER, settings, error, sizeof error))) fail(error);
    if (!(topic = rd_kafka_topic_new(producer, flag(argv, "-topic="), NULL))) check(rd_kafka_last_error());

    // A new topic's leaders may not be ready yet.
    for (int partition = 0; partition < atoi(flag(argv, "-partitions=")); partition++) send_to(partition);
    flush();
    long wanted = atol(flag(argv, "-write="));
    if (!wanted) produce(atof(flag(argv, "-warm-up=")), LONG_MAX);
    puts("start");
    double began = now();
    long before = acknowledged, requests_before = requests;
    if (wanted) {
        produce(TIMEOUT_S, wanted);
        flush();
    } else {
        produce(atof(flag(argv, "-time=")), LONG_MAX);
    }
    long records = acknowledged - before, own_requests = requests - requests_before;
    double seconds = now() - began;
    puts("end");
    if (!records) fail("nothing was acknowledged during the measurement");
    flush();
    printf("{\"records\": %ld, \"seconds\": %f, \"requests\": %ld, \"sent\": %ld}\n", records, seconds, own_requests, sent);
}
